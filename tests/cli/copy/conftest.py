from tests.cli.copy.test_limits import pair

__all__ = ["pair"]
