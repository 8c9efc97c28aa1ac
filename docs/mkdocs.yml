# `make site` copies this file to build/ and the Markdown files to build/manual, because the manual links to pages outside docs/.
site_name: Market Relay
docs_dir: manual
site_dir: site
use_directory_urls: false
theme:
  name: material
  font: false
  features: [navigation.tabs, content.code.copy, search.highlight]
markdown_extensions: [tables, pymdownx.superfences, {toc: {permalink: true, toc_depth: 2}}]
validation:
  nav: {omitted_files: ignore}
  links: {unrecognized_links: ignore}
nav:
  - Start:
      - README.md
      - docs/tutorial.md
      - docs/install.md
      - docs/concepts.md
      - docs/names.md
      - docs/troubleshooting.md
  - Guides:
      - docs/record-for-months.md
      - docs/recordings.md
      - docs/fetches.md
      - docs/verify.md
      - docs/notifications.md
      - docs/history.md
      - docs/live.md
      - docs/books.md
      - docs/contracts.md
      - docs/across.md
      - docs/research.md
      - docs/triggers.md
      - docs/events.md
      - docs/public-archives.md
      - docs/files.md
      - docs/export.md
      - docs/backtests.md
      - docs/ccxt.md
      - docs/web.md
      - docs/tables.md
      - docs/spark.md
      - docs/engines.md
  - Server:
      - docs/operations.md
      - docs/server.md
      - docs/containers.md
      - docs/security.md
      - docs/sizing.md
      - docs/deployment.md
      - docs/cluster.md
      - docs/reader.md
      - docs/upgrading.md
  - Reference:
      - docs/guarantees.md
      - docs/api.md
      - docs/commands.md
      - docs/settings.md
      - docs/tuning.md
      - docs/data.md
      - docs/exchanges.md
      - docs/support.md
      - docs/errors.md
      - docs/metrics.md
      - docs/performance.md
      - CHANGELOG.md
  - Messaging library:
      - accelerator/README.md
      - accelerator/docs/rings.md
      - accelerator/docs/sbe.md
      - accelerator/docs/records.md
      - accelerator/docs/raft.md
      - accelerator/docs/c.md
      - accelerator/docs/eventlog.md
      - accelerator/docs/pubsub.md
      - accelerator/docs/udp.md
      - accelerator/docs/archive.md
      - accelerator/docs/wheels.md
  - Internals:
      - docs/architecture.md
      - proto/spec/README.md
      - docs/decisions/README.md
      - CONTRIBUTING.md
