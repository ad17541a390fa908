# name: kmsauth
# pypi: kmsauth==0.6.3
import os

from kmsauth import KMSTokenGenerator, KMSTokenValidator

# It takes every ARN for that of a key, so an alias must be given by name.
key, region = os.environ["KEY"].rpartition(":")[2].removeprefix("key/"), os.environ["AWS_REGION"]
context = {"from": "a", "to": "b", "user_type": "service"}
generator = KMSTokenGenerator(key, context, region, token_cache_file="")
token = generator.get_token()
validator = KMSTokenValidator([key], None, "b", region)
assert validator.decrypt_token(generator.get_username(), token)["key_alias"]
