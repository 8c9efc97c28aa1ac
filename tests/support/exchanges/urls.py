"""The flat URL settings of the released exchanges, from a simulation's URLs."""

_RELEASED = ("binance", "binance-sbe", "kraken", "coinbase", "coinbase-advanced")


def url_settings(urls, suffix):
    return {f"{name.replace('-', '_')}_{suffix}": url for name, url in urls.items() if name in _RELEASED}
