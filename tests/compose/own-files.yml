# The commands' folder is the test's own, so the checkout stays as it is.
services:
  files:
    volumes: ["${FILES}:/files"]
  commands:
    volumes: ["${FILES}:/files"]
