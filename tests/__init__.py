import os
import uuid

# The commands of one test process must not notice the platforms of another, nor the developer's own.
os.environ["MARKET_RELAY_SCOPE"] = uuid.uuid4().hex
