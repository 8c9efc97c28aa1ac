# The profiles of the ingestors, which docker-compose.yml selects by the value of SIMULATED.
# `--profile notify` replaces COMPOSE_PROFILES, so the project's own ingestor must be in that profile too.
# Without SIMULATED nothing is guessed, because the wrong ingestor would mix real and simulated prices.
services:
  simulation-if-simulated-true: {profiles: [simulated, notify, cluster]}
  simulation-if-simulated-false: {profiles: [simulated]}
  simulation-if-simulated-unset: {profiles: [simulated]}
  live-if-simulated-true: {profiles: [live]}
  live-if-simulated-false: {profiles: [live, notify, cluster]}
  live-if-simulated-unset: {profiles: [live]}
