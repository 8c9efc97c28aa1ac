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
      - docs/server.md
      - docs/troubleshooting.md
  - Market data:
      - docs/history.md
      - docs/live.md
      - docs/books.md
      - docs/contracts.md
      - docs/recordings.md
      - docs/verify.md
      - docs/triggers.md
      - docs/events.md
      - docs/notifications.md
      - docs/exchanges.md
      - docs/public-archives.md
  - Other tools:
      - docs/web.md
      - docs/files.md
      - docs/export.md
      - docs/tables.md
      - docs/research.md
      - docs/ccxt.md
  - Running a server:
      - docs/operations.md
      - docs/containers.md
      - docs/deployment.md
      - docs/security.md
      - docs/cluster.md
      - docs/reader.md
      - docs/sizing.md
      - docs/limits.md
      - docs/performance.md
  - Reference:
      - docs/api.md
      - docs/data.md
      - docs/support.md
      - docs/commands.md
      - docs/settings.md
      - docs/errors.md
      - docs/metrics.md
      - CHANGELOG.md
  - Messaging library:
      - accelerator/README.md
      - accelerator/docs/rings.md
      - accelerator/docs/sbe.md
      - accelerator/docs/records.md
      - accelerator/docs/raft.md
      - accelerator/docs/c.md
      - docs/eventlog.md
      - docs/pubsub.md
      - docs/udp.md
      - docs/archive.md
      - accelerator/docs/wheels.md
  - Internals:
      - docs/architecture.md
      - proto/spec/README.md
      - docs/decisions/README.md
      - CONTRIBUTING.md
