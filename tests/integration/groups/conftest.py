import pytest
from tests.harness.served_groups import ACCESS_KEY, SECRET_KEY, ServedGroups
from tests.integration.groups.layouts import in_one_process

ADMIN_TOKEN = "a-token-for-the-tests-of-groups"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Three groups. The last has two members, so that one is a follower."""
    folder = tmp_path_factory.mktemp("shop")
    files = {
        "dynamodb_keys_file": f"[test]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n",
        "admin_token_file": ADMIN_TOKEN,
    }
    for name, text in files.items():
        (folder / name).touch(0o600)
        (folder / name).write_text(text)
    settings = {name: name for name in files}
    with ServedGroups(folder, (1, 1, 2), front_ends=("redis", "dynamodb"), settings=settings) as store:
        yield store


@pytest.fixture(scope="module", params=["one process", "processes"])
def stores(request, tmp_path_factory):
    """Two clients of a store with three groups: the one under test, and one for everybody else."""
    if request.param == "one process":
        with in_one_process(tmp_path_factory.mktemp("groups")) as both:
            yield both
    else:
        shop = request.getfixturevalue("shop")
        with shop.connect() as one, shop.connect() as other:
            yield one, other
