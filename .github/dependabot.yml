# The other modules in test/tools pin the versions of peers that the tests run against, and are updated by hand.
version: 2
updates:
- package-ecosystem: gomod
  directories: [/, /deploy/image]
  schedule: {interval: weekly}
  groups:
    go: {patterns: ["*"]}
- package-ecosystem: github-actions
  directories: [/, /.github/actions/setup]
  schedule: {interval: weekly}
  groups:
    actions: {patterns: ["*"]}
- package-ecosystem: maven
  directory: /test/tools/java-spiffe
  schedule: {interval: weekly}
  groups:
    java: {patterns: ["*"]}
