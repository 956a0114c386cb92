"""The dashboard and ``/metrics``."""
