"""`tenure.open` reaches the store that the program names, and founds none by mistake."""

import copy
import dataclasses
import pickle
from pathlib import Path

import pytest
from tests.harness.named_clusters import address, run, write_settings

import tenure
from tenure import Config
from tenure._configuration.locations import AnchoredPath
from tenure._open import store_names
from tenure.errors import CredentialsError, ForeignCluster, InvalidArgument


def three_members():
    return ",".join(f"{id}={address()}" for id in (1, 2, 3))


def test_second_store_follows_its_own_file_and_variables_fill_the_gaps(variables):
    own = address()
    write_settings("audit.toml", "audit", "id = 1", listen=own, peer=own)
    with Path("audit.toml").open("a") as file:
        file.write('\n[config]\nreads = "read_index"')
    variables(url="shop", cluster="shop", member_id=2, members=three_members(), listen="127.0.0.1:1")
    variables(reads="everywhere", call_timeout_s=77)
    with tenure.open("audit.toml") as store:
        assert (store.engine.cluster, store.engine.configuration().voters) == ("audit", (1,))
        assert (store.engine.config.reads, store.engine.config.call_timeout_s) == ("read_index", 77)


def test_variables_override_their_own_file_that_a_project_has_anchored(variables, tmp_path):
    Path("project").mkdir()
    write_settings("project/shop.toml", "in-the-file")
    variables(url="shop.toml", cluster="shop")
    with tenure.open(AnchoredPath(tmp_path / "project/shop.toml")) as store:
        assert store.engine.cluster == "shop"


def test_setting_that_equals_its_default_overrides_a_variable(variables):
    variables(url="data", insecure="true", call_timeout_s=77, reads="read_index")
    with tenure.open(config=Config(insecure=False, reads=None)) as store:
        config = store.engine.config
    assert (config.insecure, config.call_timeout_s, config.reads) == (False, 77, "read_index")


@pytest.mark.parametrize("clone", [dataclasses.replace, copy.copy, lambda config: pickle.loads(pickle.dumps(config))])
def test_copied_config_overrides_only_what_differs_from_the_defaults(variables, clone):
    variables(url="data", call_timeout_s=77, apply_limit_s=77)
    with tenure.open(config=clone(Config(apply_limit_s=33))) as store:
        assert (store.engine.config.call_timeout_s, store.engine.config.apply_limit_s) == (77, 33)


def test_file_in_another_folder_leaves_the_store_of_the_working_directory_alone():
    Path("trial").mkdir()
    with tenure.open("data") as store:
        store["price"] = b"7"
    with tenure.open(write_settings("trial/cluster.toml", "trial", directory="data")) as store:
        assert (len(store), store.engine.directory) == (0, str(Path("trial/data").absolute()))


def test_member_whose_data_is_in_the_working_directory_does_not_start_empty():
    Path("etc").mkdir()
    tenure.open("data", cluster="shop").close()
    with pytest.raises(InvalidArgument, match=r"this member's data is in .*: move the data"):
        tenure.open(write_settings("etc/cluster.toml", "shop", directory="data"))
    assert not Path("etc/data").exists()


def test_credential_files_are_not_taken_from_the_working_directory():
    Path("etc").mkdir()
    Path("password").touch(0o600)
    with pytest.raises(CredentialsError, match="cannot read etc/password"):
        tenure.open(write_settings("etc/cluster.toml", "shop", 'redis_password_file = "password"'))


@pytest.mark.parametrize("location", ["data", "tenure://127.0.0.1:1"])
def test_second_name_for_one_store_is_refused(monkeypatch, location):
    monkeypatch.setattr(store_names, "names", {})
    for name in ("eu", "eu", None):
        tenure.open(location, name=name).close()
    with pytest.raises(InvalidArgument, match="'us' would open the same store as 'eu'"):
        tenure.open(location, name="us")
    for other in ("other", "memory://"):
        tenure.open(other, name="us").close()


def test_address_is_a_directory_only_if_it_is_written_as_one_or_holds_a_store():
    with pytest.raises(InvalidArgument, match="tenure://HOST:PORT"):
        tenure.open("db:7121")
    assert not Path("db:7121").exists()
    for path in ("./db:7121", "db:7121"):
        tenure.open(path).close()


@pytest.mark.parametrize("name", ["members", "member"])
def test_listed_members_prevent_founding_a_store_alone(variables, name):
    variables(**{name: three_members()})
    with pytest.raises(InvalidArgument, match="TENURE_MEMBERS"):
        tenure.open("data")
    assert not Path("data").exists()


def test_listed_members_allow_an_existing_store_and_a_second_one(variables):
    tenure.open("old").close()
    variables(members=three_members())
    tenure.open("old").close()
    variables(url="data")
    tenure.open("cache").close()


@pytest.mark.parametrize("path", ["data", "./data"])
def test_store_that_was_founded_alone_is_refused_as_another_member(variables, path):
    tenure.open("data").close()
    variables(url="data", cluster="shop", member_id=2, members=three_members())
    with pytest.raises(ForeignCluster):
        tenure.open(path)


@pytest.mark.parametrize("shared", [False, True])
def test_create_false_needs_a_directory_with_data(shared):
    Path("volume").mkdir()
    for path in ("volume", "missing"):
        with pytest.raises(InvalidArgument, match="holds no store: mount its volume"):
            tenure.open(path, create=False, shared=shared)
    assert [path.name for path in Path().rglob("*")] == ["volume"]
    tenure.open("volume").close()
    tenure.open("volume", create=False, shared=shared).close()


def test_text_false_does_not_found_a_learner_but_an_existing_one_restarts(caplog):
    write_settings("shop.toml", "shop", "id = 1")
    text = Path("shop.toml").read_text() + f'\n[members.2]\npeer = "{address()}"\nlearner = '
    Path("shop.toml").write_text(text + '"false"')
    with pytest.raises(InvalidArgument, match=r"members\.2\.learner: is text"):
        tenure.open("shop.toml")
    assert run("serve", "--check", "shop.toml").exit_code == 2
    for value in ("true", '"false"'):
        Path("shop.toml").write_text(text + value)
        with tenure.open("shop.toml") as store:
            assert store.engine.configuration().learners == (2,)
    assert "members.2.learner is text" in caplog.text


@pytest.mark.parametrize("folder", ["${DATA}", "$HOME", "shop-{{ stage }}"])
def test_no_store_is_founded_in_a_folder_named_after_a_placeholder(folder):
    Path("shop.toml").write_text(f'cluster = "tenure"\ndirectory = "{folder}/shop"\n[members.1]\npeer = "{address()}"')
    for location in (f"{folder}/shop", "shop.toml"):
        with pytest.raises(InvalidArgument, match="directory: has a placeholder"):
            tenure.open(location)
    assert not Path(folder).exists()
    Path(folder).mkdir()
    tenure.open("shop.toml").close()
