"""Which tier and which lane the tests are in. A key is a folder, a file, a function or a case; the longest counts."""

_TOO_SLOW_FOR_QUICK = (
    "tests/tidy/test_generated_docs.py",
    "tests/unit/ingestors/feeds/engine/test_book_truth.py",
    "tests/unit/ingestors/feeds/engine/test_books.py",
    "tests/unit/ingestors/fetch/test_history_engine.py",
    "tests/unit/relay/files/test_reader.py",
    "tests/unit/relay/model/test_stored_books.py",
    "tests/unit/relay/test_access.py",
    "tests/unit/relay_client/engine/test_recorded_feed.py",
    "tests/unit/relay_client/test_typed_subscriptions.py",
    "tests/unit/spark_jobs/bars/test_bars_properties.py",
    "tests/unit/spark_jobs/fetch/test_decode.py",
    "tests/unit/spark_jobs/runtime/test_streaming_rules.py",
    "tests/unit/spark_jobs/triggers/test_against_the_oracle.py",
    "tests/unit/spark_jobs/triggers/test_gaps.py",
)

_HIGH_RISK = (
    "tests/released/test_aliases.py",
    "tests/released/test_interface.py",
    "tests/conformance/test_client_lanes.py",
    "tests/conformance/test_declared_parser.py",
    "tests/conformance/test_ingest_lanes.py",
    "tests/conformance/test_lanes_in_overlaps.py",
    "tests/conformance/test_recorded_books.py",
    "tests/conformance/test_store_policies.py",
    "tests/conformance/test_table_reader.py",
    "tests/simulation",
    "tests/integration/relay/tables",
    "tests/e2e/embedded/test_books.py",
)
"""An ordinary change can break what these check, and users would lose data or get wrong numbers without an error."""

_LOW_RISK = (
    # They test the tests, or the simulated exchanges.
    "tests/simulation/test_collector.py::test_a_seed_repeats_its_run_in_a_process_that_orders_sets_differently",
    "tests/simulation/test_known_faults.py",
    "tests/tidy/test_cases.py",
    "tests/unit/ingestors/simulation",
    "tests/unit/test_runner.py",
    # Their subjects are optional, or change rarely.
    "tests/simulation/test_notices.py",
    "tests/simulation/test_standby.py",
    "tests/simulation/test_young_standby.py",
    "tests/unit/containers",
    "tests/unit/relay/files/test_public_files.py",
    "tests/unit/relay_accel",
    "tests/unit/spark_jobs/runtime/test_sharding.py",
    "tests/integration/relay/tables/backup",
    "tests/integration/relay/tables/iceberg",
    "tests/integration/relay/tables/read/test_wide_rows.py",
    "tests/integration/relay/tables/test_engines.py",
    "tests/integration/relay/tables/test_other_tools.py",
    "tests/integration/relay/tables/upkeep/test_damaged_files.py",
    # A fault in their subjects gives an error.
    "tests/unit/ingestors/feeds/test_declared_limits.py",
    "tests/unit/ingestors/feeds/test_request_limits.py",
    "tests/unit/ingestors/feeds/test_socket_limits.py",
    "tests/unit/relay_client/common/test_arguments.py",
    "tests/unit/relay_client/test_without_drivers.py",
    "tests/unit/ingestors/exchanges/test_protocol_fuzz.py",
    "tests/unit/relay/files/test_reader.py::test_a_mutated_file_is_read_or_refused_and_never_crashes",
    # A fault in their subjects costs speed or tidiness, and no data.
    "tests/conformance/test_ingest_lanes.py::test_a_calm_feed_needs_python_for_next_to_no_message",
    "tests/simulation/test_kept.py::test_connections_to_an_exchange_that_is_late_itself_are_replaced_ever_less_often",
    "tests/tidy/test_exchange_names.py",
    # Cheaper tests in the same files run through the same code.
    "tests/conformance/test_lanes_in_overlaps.py::test_python_parses_few_messages_of_an_overlap_and_each_is_logged_once",
    "tests/simulation/test_kept.py::test_a_paused_ingestor_stores_what_came_before_another_took_over",
    "tests/simulation/test_later_evidence.py::test_no_time_is_missing_while_rest_fails_for_ten_minutes",
)
"""Costly tests that are left to CI, although their folders are in ``make test``."""

DEFAULTS = {
    "tests": "ci",
    "tests/tidy": "quick",
    "tests/unit": "quick",
    **dict.fromkeys((*_TOO_SLOW_FOR_QUICK, *_HIGH_RISK), "test"),
    **dict.fromkeys(_LOW_RISK, "ci"),
}
"""The tier of tests that have no marker."""

LANES = {
    "tests": "unit",
    "tests/released/test_aliases.py": "released-names",
    "tests/released/test_interface.py": "released-names",
    "tests/unit/ingestors": "unit-ingestors",
    "tests/unit/relay_client": "unit-client",
    "tests/unit/spark_jobs": "unit-jobs",
    "tests/simulation": "simulator",
    "tests/e2e/test_restart.py": "operations",
    "tests/e2e/test_record_for_months.py": "operations",
    "tests/e2e/test_hard_disks.py": "operations",
    "tests/e2e": "shared-platform",
    "tests/integration": "parts",
    "tests/integration/ingestors": "feeds",
    "tests/integration/live": "feeds",
    "tests/integration/spark_jobs": "spark",
    "tests/e2e/embedded": "own-platforms",
    "tests/e2e/test_embedded_log.py": "own-platforms",
    "tests/e2e/test_keys.py": "own-platforms",
    "tests/e2e/test_midnight.py": "own-platforms",
    "tests/e2e/test_recorded_data.py": "own-platforms",
    "tests/e2e/test_true_books.py": "own-platforms",
    "tests/released": "own-platforms",
    "tests/e2e/test_install.py": "installs",
    "tests/e2e/test_played_capture.py": "installs",
    "tests/conformance": "conformance",
    "tests/integration/relay_client": "client",
    "tests/integration/relay_accel": "libraries",
    "tests/security": "libraries",
}
"""Each lane is one pytest. The cheap ones start first, so that a stopped run has checked the most, and then those that
wait the most.
"""

PLATFORM_LANES = ("operations", "shared-platform", "own-platforms")
"""They take turns. A platform uses CPU for as long as it is up, and two at once keep each other up for longer."""

SOAK_LANES = {
    "tests/e2e/test_soak.py": "feed",
    "tests/simulation/test_collector.py::test_a_month_with_a_storm_every_day": "month",
    "tests": "seeds",
}
"""The last one is repeated until the time is up."""

TIMED_LANE = "feed"
"""It ends by its own clock, and is not interrupted, because its checks come last."""
