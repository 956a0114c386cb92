"""Apply an edit of the ACL file or of a flag to a user that has changed at run time.

An edit overrides only the parts that it changes, so that a new key pattern brings back
no old password. The parts are the passwords, ``on`` or ``off``, the keys, the channels,
the groups, the commands and the selectors.

Here ``before`` and ``edited`` are the user as the file or the flags define it, and
``current`` has the changes of run time. None stands for no user.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from felixresp.commands.users.user import User


def after_edit(
    before: User | None,
    edited: User | None,
    current: User | None,
    revoked: Collection[bytes] = (),
) -> User | None:
    """Return the user with both the edit and the changes of run time. ``revoked`` has
    the passwords that were both added and removed at run time."""
    if before is None or edited is None:
        return edited
    if current is None:
        return _recreated(before, edited)

    def source_of(part: Callable[[User], object]) -> User:
        return edited if part(edited) != part(before) else current

    user = _with_edited_passwords(before, edited, current, revoked)
    user.enabled = source_of(lambda each: each.enabled).enabled
    user.sanitized = source_of(lambda each: each.sanitized).sanitized

    root = source_of(lambda each: each.root.show_commands()).root.copy()
    keys = source_of(lambda each: each.root.show_keys()).root
    root.all_keys, root.keys = keys.all_keys, keys.keys
    channels = source_of(lambda each: each.root.show_channels()).root
    root.all_channels, root.channels = channels.all_channels, channels.channels
    groups = source_of(lambda each: each.root.show_groups()).root
    root.all_groups, root.groups = groups.all_groups, groups.groups

    selectors = source_of(lambda each: [*map(bytes, each.selectors[1:])]).selectors
    user.selectors = [root, *selectors[1:]]
    return user


def after_load(before: User | None, edited: User, current: User | None) -> User | None:
    """Return the user of an edited file for ACL LOAD. Of the changes of run time, it
    keeps only a deletion, ``off`` and the passwords."""
    merged = after_edit(before, edited, current)
    if merged is None:
        return None

    user = edited.draft()
    user.enabled = edited.enabled and merged.enabled
    if not merged.no_password:
        user.no_password, user.passwords = False, merged.passwords
    return user


def _with_edited_passwords(
    before: User, edited: User, current: User, revoked: Collection[bytes]
) -> User:
    """Return a copy of ``edited`` whose passwords have the changes of run time too."""
    user, old, new = edited.draft(), before.passwords, edited.passwords
    if (old, before.no_password) == (new, edited.no_password):
        user.passwords, user.no_password = current.passwords, current.no_password
        return user

    # An edit with only unknown passwords replaces all, so that a forgotten one can be
    # replaced. One with a password from run time only catches up with that change.
    known = {*old, *current.passwords, *revoked}
    if known.isdisjoint(new) and not edited.no_password:
        return user

    kept = [each for each in current.passwords if each in new or each not in old]
    added = [each for each in new if each not in known]
    user.passwords = dict.fromkeys([*kept, *added])
    user.no_password = edited.no_password and not user.passwords
    return user


def closest(edited: User, versions: Sequence[User | None]) -> User | None:
    """Return the version from which ``edited`` was most likely made. Of equally close
    ones, that is the first."""

    def likeness(version: User | None) -> tuple[int, bool, bool]:
        if version is None:
            return 0, False, False
        return (
            len(version.passwords.keys() & edited.passwords.keys()),
            version.enabled == edited.enabled,
            bytes(version.root) == bytes(edited.root),
        )

    return max(versions, key=likeness)


def _recreated(before: User, edited: User) -> User | None:
    """A deleted user returns only if the edit gives it a new password, and has no other
    password then."""
    added = [each for each in edited.passwords if each not in before.passwords]
    if not added:
        return None
    user = edited.draft()
    user.passwords = dict.fromkeys(added)
    return user
