"""The methods of ``Client`` and ``AsyncClient``, as mixins by subject. The logic is in shared generators (flows)."""
