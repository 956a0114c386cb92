"""The errors that the client raises."""


class FatalError(Exception):
    """The tool cannot continue. The message gives the cause and the next step."""


class ReplyError(Exception):
    """An error reply from the server. A pipeline returns it in place of the reply."""


def lacks_permission(error: object) -> bool:
    return "no permissions" in str(error).lower()  # redis-py drops the NOPERM.
