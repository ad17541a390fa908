"""Makes new botocore sessions cheap. Each test needs its own, and would spend most of its time creating it."""

import functools
import inspect
from collections.abc import Callable
from typing import Any, ClassVar

import botocore.hooks
import botocore.loaders
import botocore.session
import pytest
from botocore.compat import accepts_kwargs

_cached_accepts_kwargs = functools.lru_cache(maxsize=1024)(accepts_kwargs)


class CachingLoader(botocore.loaders.Loader):
    """Shares the API models among sessions."""

    _caches: ClassVar[dict[frozenset[str], dict[Any, Any]]] = {}

    @property
    def _cache(self) -> dict[Any, Any]:
        return self._caches.setdefault(frozenset(self.search_paths), {})

    @_cache.setter
    def _cache(self, _: dict[Any, Any]) -> None:
        """Ignores the empty cache that the base class assigns."""


class CachingAliaser(botocore.hooks.EventAliaser):
    """Shares the translations of event names among sessions, which all have botocore's own aliases."""

    _names: ClassVar[dict[str, str]] = {}

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._alias_name_cache = self._names


def share_caches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(botocore.loaders, "Loader", CachingLoader)
    monkeypatch.setattr(botocore.session, "EventAliaser", CachingAliaser)
    monkeypatch.setattr(botocore.hooks, "accepts_kwargs", _accepts_kwargs)


def _accepts_kwargs(handler: Callable[..., Any]) -> Any:
    # A cached method would keep its client alive, and another callable may not be hashable.
    return (_cached_accepts_kwargs if inspect.isfunction(handler) else accepts_kwargs)(handler)
