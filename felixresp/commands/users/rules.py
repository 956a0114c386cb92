"""Parse and apply the rules of ACL SETUSER and of the ACL file.

Rules apply from left to right. Only the last rule for a command or category is kept, so
a user's rule list does not grow with every change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from felixresp.commands.command import Command
from felixresp.commands.glob import Glob
from felixresp.commands.key_spec import READ, WRITE
from felixresp.commands.users.acl_texts import (
    RULE_AFTER_ALL_CHANNELS,
    RULE_AFTER_ALL_KEYS,
    RULE_BAD_GROUP,
    RULE_BAD_HASH,
    RULE_NO_PASSWORD,
    RULE_OF_A_SUBCOMMAND,
    RULE_OF_DATABASES,
    RULE_SYNTAX,
    RULE_UNKNOWN,
)
from felixresp.commands.users.missing import is_missing
from felixresp.commands.users.rights import (
    GroupPattern,
    KeyPattern,
    Selector,
)
from felixresp.commands.users.user import User, digest

# All of Redis's categories in its order, including those without commands here; then
# felixresp's own.
# fmt: off
CATEGORIES = (
    b"keyspace", b"read", b"write", b"set", b"sortedset", b"list", b"hash", b"string",
    b"bitmap", b"hyperloglog", b"geo", b"stream", b"pubsub", b"admin", b"fast",
    b"slow", b"blocking", b"dangerous", b"connection", b"transaction", b"scripting",
    b"consume", b"manage",
)
# fmt: on
_HASH = re.compile(rb"[0-9a-f]{64}")
# These bytes are forbidden in a rule, because they would end it in the ACL file.
_SPACE = re.compile(rb"[\s\0]")


class RuleError(Exception):
    """``rule`` is invalid; ``text`` says why."""

    def __init__(self, rule: bytes, text: bytes) -> None:
        super().__init__(rule, text)
        self.rule = rule
        self.text = text


class UnmatchedParenthesis(Exception):
    """The selector that begins with ``start`` is not closed."""

    def __init__(self, start: bytes) -> None:
        super().__init__(start)
        self.start = start


class Catalog:
    """An index of commands and subcommands by full name and by category."""

    def __init__(self, commands: Mapping[bytes, Command]) -> None:
        self.commands: dict[bytes, Command] = {}
        for command in commands.values():
            self.commands[command.name] = command
            for inner in command.subcommands.values():
                self.commands[inner.name] = inner

        self.by_category = {
            category: [
                command.name
                for command in self.commands.values()
                if category.decode() in command.categories
            ]
            for category in CATEGORIES
        }

    def with_subcommands(self, name: bytes) -> Iterator[bytes]:
        yield name
        for inner in self.commands[name].subcommands.values():
            yield inner.name


def joined(args: Sequence[bytes]) -> list[bytes]:
    """Return the rules, joining each selector's arguments: ``( ~a +get )``."""
    rules: list[bytes] = []
    selector: list[bytes] = []
    for word in args:
        if not selector and word[:1] != b"(":
            rules.append(word)
            continue
        selector.append(word)
        if word[-1:] == b")":
            rules.append(b" ".join(selector))
            selector = []

    if selector:
        raise UnmatchedParenthesis(selector[0])
    return rules


def change_user(
    user: User, rule: bytes, catalog: Catalog, *, all_channels: bool = False
) -> None:
    """Apply one rule. ``all_channels`` is the default for a reset user or a new
    selector. Raises RuleError."""
    word, prefix = rule.lower(), rule[:1]
    match word:
        case b"on" | b"off":
            user.enabled = word == b"on"
        case b"nopass":
            user.no_password = True
            user.passwords = {}
        case b"resetpass":
            user.no_password = False
            user.passwords = {}
        case b"sanitize-payload" | b"skip-sanitize-payload":
            user.sanitized = word == b"sanitize-payload"
        case b"clearselectors":
            del user.selectors[1:]
        case b"reset":
            user.take(User(user.name, all_channels=all_channels))
        case _ if prefix in (b">", b"#", b"<", b"!"):
            _change_password(user, rule, prefix)
        case _ if prefix == b"(" and rule[-1:] == b")":
            selector = Selector(all_channels=all_channels)
            for inner in rule[1:-1].split():
                # When the ACL file is read, this ")" would end the selector early.
                if inner[-1:] == b")":
                    raise RuleError(rule, RULE_SYNTAX)
                _change_selector(selector, inner, catalog, whole=rule)
            user.selectors.append(selector)
        case _:
            _change_selector(user.root, rule, catalog, whole=rule)


def _change_password(user: User, rule: bytes, prefix: bytes) -> None:
    if prefix in (b">", b"<"):
        password = digest(rule[1:])
    else:
        password = rule[1:]
        if not _HASH.fullmatch(password):
            raise RuleError(rule, RULE_BAD_HASH)

    if prefix in (b">", b"#"):
        user.passwords.setdefault(password)
        user.no_password = False
    elif password in user.passwords:
        del user.passwords[password]
    else:
        raise RuleError(rule, RULE_NO_PASSWORD)


def _change_selector(
    selector: Selector, rule: bytes, catalog: Catalog, *, whole: bytes
) -> None:
    """Apply a rule to a selector. Errors quote ``whole``, the enclosing rule."""
    try:
        _apply_to_selector(selector, rule, catalog)
    except RuleError as error:
        raise RuleError(whole, error.text) from None


def _apply_to_selector(selector: Selector, rule: bytes, catalog: Catalog) -> None:
    match rule.lower():
        # Valkey writes alldbs into its ACL files. Here every user has all databases.
        case b"" | b"alldbs":
            pass
        case word if word == b"resetdbs" or word.startswith(b"db="):
            raise RuleError(rule, RULE_OF_DATABASES)
        case b"allkeys" | b"~*":
            selector.all_keys, selector.keys = True, {}
        case b"resetkeys":
            selector.all_keys, selector.keys = False, {}
        case b"allchannels" | b"&*":
            selector.all_channels, selector.channels = True, {}
        case b"resetchannels":
            selector.all_channels, selector.channels = False, {}
        case b"allgroups":
            selector.all_groups, selector.groups = True, {}
        case b"resetgroups":
            selector.all_groups, selector.groups = False, {}
        case b"allcommands" | b"+@all":
            _change_all(selector, catalog, allow=True)
        case b"nocommands" | b"-@all":
            _change_all(selector, catalog, allow=False)
        case word if word.startswith(b"group:"):
            _add_group(selector, rule)
        case _:
            _change_by_prefix(selector, rule, catalog)


def _change_by_prefix(selector: Selector, rule: bytes, catalog: Catalog) -> None:
    match rule[:1]:
        case b"~" | b"%":
            _add_key(selector, rule)
        case b"&":
            if selector.all_channels:
                raise RuleError(rule, RULE_AFTER_ALL_CHANNELS)
            _refuse_space(rule)
            if rule[1:] not in selector.channels:
                selector.channels[rule[1:]] = Glob(rule[1:])
        case b"-" if is_missing(rule[1:].lower()):
            pass
        case b"+" | b"-" if rule[1:2] == b"@":
            _change_category(selector, rule.lower(), catalog)
        case b"+" | b"-":
            _change_command(selector, rule.lower(), catalog, as_given=rule)
        case _:
            raise RuleError(rule, RULE_SYNTAX)


def _add_key(selector: Selector, rule: bytes) -> None:
    if selector.all_keys:
        raise RuleError(rule, RULE_AFTER_ALL_KEYS)

    modes, _, pattern = rule[1:].partition(b"~")
    if rule[:1] == b"~":
        modes, pattern = b"RW", rule[1:]
    modes = modes.upper()
    if modes not in (b"R", b"W", b"RW", b"WR"):
        raise RuleError(rule, RULE_SYNTAX)
    _refuse_space(rule)

    permissions = (READ if b"R" in modes else 0) | (WRITE if b"W" in modes else 0)
    known = selector.keys.get(pattern) or KeyPattern(Glob(pattern), 0)
    selector.keys[pattern] = KeyPattern(known.glob, known.permissions | permissions)


def _add_group(selector: Selector, rule: bytes) -> None:
    """Add ``group:<key pattern>/<group pattern>``, split at the last slash outside
    brackets."""
    _refuse_space(rule)
    text = rule[len(b"group:") :]
    slash = _last_slash(text)
    key, group = text[:slash], text[slash + 1 :]
    if slash < 1 or not group:
        raise RuleError(rule, RULE_BAD_GROUP)
    selector.all_groups = False
    if text not in selector.groups:
        selector.groups[text] = GroupPattern(Glob(key), Glob(group))


def _last_slash(text: bytes) -> int:
    """Return the index of the last unescaped slash outside brackets, or -1."""
    found, in_brackets, index = -1, False, 0
    while index < len(text):
        match text[index : index + 1]:
            case b"\\":
                index += 1
            case b"[":
                in_brackets = True
            case b"]":
                in_brackets = False
            case b"/" if not in_brackets:
                found = index
        index += 1
    return found


def _refuse_space(rule: bytes) -> None:
    if _SPACE.search(rule):
        raise RuleError(rule, RULE_SYNTAX)


def _change_all(selector: Selector, catalog: Catalog, *, allow: bool) -> None:
    selector.all_commands = selector.manages = allow
    selector.rules, selector.first_arg_rules = {}, {}
    selector.allowed = set(catalog.commands) if allow else set()
    selector.first_args = {}


def _change_category(selector: Selector, rule: bytes, catalog: Catalog) -> None:
    names = catalog.by_category.get(rule[2:])
    if names is None:
        raise RuleError(rule, RULE_UNKNOWN)
    _allow_or_deny(selector, rule, names, catalog)


def _change_command(
    selector: Selector, rule: bytes, catalog: Catalog, *, as_given: bytes
) -> None:
    """Apply a rule such as ``+get``, ``-config|set`` or ``+select|0``. ``rule`` is in
    lower case; errors quote ``as_given``."""
    name = rule[1:]
    if name in catalog.commands:
        names = list(catalog.with_subcommands(name))
        # This rule overrides all earlier ones for the command, its subcommands and its
        # first arguments.
        for inner in (*names, *selector.first_arg_rules.pop(name, ())):
            selector.rules.pop(inner, None)
        _allow_or_deny(selector, rule, names, catalog)
        return

    # The name is no command or subcommand, so only +command|first-argument is valid.
    command_name, bar, first_arg = name.rpartition(b"|")
    if not bar or rule[:1] == b"-" or command_name.partition(b"|")[0] == b"":
        raise RuleError(as_given, RULE_UNKNOWN)
    command = catalog.commands.get(command_name)
    if command is None:
        raise RuleError(as_given, RULE_UNKNOWN)
    if not first_arg:
        raise RuleError(as_given, RULE_SYNTAX)
    if b"|" in command_name:
        raise RuleError(as_given, RULE_OF_A_SUBCOMMAND)
    if command.subcommands:
        raise RuleError(as_given, RULE_UNKNOWN)
    _refuse_space(as_given)
    _allow_first_arg(selector, rule, command_name, first_arg)


def _allow_first_arg(
    selector: Selector, rule: bytes, command_name: bytes, first_arg: bytes
) -> None:
    """Apply a rule such as ``+select|0``: allow a command with this first argument."""
    name = rule[1:]
    first_args = selector.first_args.setdefault(command_name, {})
    if name in selector.rules and first_arg not in first_args:
        # The same rule is already listed, but a later one has cancelled it. Move it to
        # the end, or it would be cancelled again when the user is saved and loaded.
        selector.rules[name] = selector.rules.pop(name)

    first_args.setdefault(first_arg)
    if name not in selector.rules:
        selector.rules[name] = rule
        selector.first_arg_rules.setdefault(command_name, []).append(name)


def _allow_or_deny(
    selector: Selector, rule: bytes, names: Sequence[bytes], catalog: Catalog
) -> None:
    selector.rules.pop(rule[1:], None)  # Move the rule to the end.
    selector.rules[rule[1:]] = rule

    if rule[:1] == b"+":
        selector.allowed.update(names)
    else:
        selector.allowed.difference_update(names)
    for name in names:
        selector.first_args.pop(name, None)

    # A user with all of @manage may act on other users' claims. XJOB joined @manage
    # later and is exempt, as any future addition must be. That way a user's rules keep
    # their meaning in an upgrade, and grant no more after a rollback.
    selector.manages = all(
        name in selector.allowed or name.startswith(b"xjob")
        for name in catalog.by_category[b"manage"]
    )
