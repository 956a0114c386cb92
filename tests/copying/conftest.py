from tests.cli.test_copying_limits import pair

__all__ = ["pair"]
