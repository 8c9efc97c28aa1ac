"""Endpoints for users, passwords and personal access tokens."""

import asyncio
from typing import Annotated, Any

from fastapi import APIRouter, Body, Request
from pydantic import BaseModel, Field

from relay.access.admin import PARTS, Admin, describe_user
from relay.access.folder import KeysFolder
from relay.access.permissions import Permissions
from relay.access.table import CLIENT_ROLES, Role, UserLimits
from relay.errors import AccessError
from relay_client.web.rights import CALLER
from relay_client.web.routes.session_routes import PasswordCheck

__all__ = ["user_routes"]


class Rights(BaseModel, extra="forbid"):
    """A user's rights. In an update, each field that is given replaces the stored one."""

    roles: tuple[Role, ...] = CLIENT_ROLES
    tickers: tuple[str, ...] = ("*",)
    recipients: tuple[str, ...] = ()
    limits: UserLimits = UserLimits()
    permissions: Permissions = Permissions()


class NewUser(Rights):
    name: str
    password: str


class NewToken(BaseModel, extra="forbid"):
    name: str
    days: int = Field(0, ge=0, le=36_500, description="0: never expires")


def user_routes(keys: KeysFolder, check_password: PasswordCheck) -> APIRouter:
    router = APIRouter(prefix="/users", tags=["users"])

    def authorize_admin(name: str, *, may_be_own: bool = False) -> Admin:
        caller = CALLER.get()
        if not (may_be_own and name == caller.name):
            caller.require_permission("manage_users")
        if name in PARTS:
            raise AccessError(f"{name} is a part of the platform; change it with `relay keys` on the server")
        return Admin(keys, str(caller))

    @router.get("")
    def list_users() -> list[dict[str, Any]]:
        """Users with their rights, keys and tokens: all of them with `read_users`, or else only the caller."""
        caller = CALLER.get()
        users = keys.table().users.items()
        return [describe_user(n, user) for n, user in users if n == caller.name or caller.is_permitted("read_users")]

    @router.post("", status_code=204)
    def create_user(user: NewUser) -> None:
        """Create a user. Needs `manage_users`."""
        authorize_admin(user.name).add_user(**user.model_dump(mode="json", exclude_unset=True))

    @router.patch("/{name}", status_code=204)
    def update_user(name: str, rights: Rights) -> None:
        """Change a user's rights. Needs `manage_users`."""
        authorize_admin(name).update(name, **rights.model_dump(mode="json", exclude_unset=True))

    @router.delete("/{name}", status_code=204)
    def delete_user(name: str) -> None:
        """Delete a user, with all keys, tokens and sessions. Needs `manage_users`."""
        authorize_admin(name).revoke(name)

    @router.put("/{name}/password", status_code=204)
    async def change_password(
        name: str, request: Request, password: Annotated[str, Body()], current: Annotated[str, Body()] = ""
    ) -> None:
        """Change your own password, given the current one, or another user's with `manage_users`."""
        editor = authorize_admin(name, may_be_own=True)
        if name == CALLER.get().name and await check_password(request, name, current) is None:
            raise AccessError("the current password is wrong")
        await asyncio.to_thread(editor.set_password, name, password)

    @router.post("/{name}/tokens", status_code=201)
    def create_token(name: str, token: NewToken) -> dict[str, str]:
        """Create a token, which is shown only once. Needs your own password login, or `manage_users`."""
        editor = authorize_admin(name, may_be_own=True)
        _check_token_creator()
        return {"token": editor.add_token(name, token.name, days=token.days)}

    @router.delete("/{name}/tokens/{label}", status_code=204)
    def delete_token(name: str, label: str) -> None:
        """Revoke a token and its sessions."""
        authorize_admin(name, may_be_own=True).revoke(f"{name}/{label}", kinds=("tokens",))

    return router


def _check_token_creator() -> None:
    caller = CALLER.get()
    if caller.credential and not caller.is_permitted("manage_users"):
        raise AccessError("a token cannot create tokens, which could outlive it; log in with your password")
