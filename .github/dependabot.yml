version: 2
updates:
# These modules share their compiled packages, so they change in one pull request. The test
# TestToolsHaveTheVersionsOfTheProduct prints the commands for what is left.
- package-ecosystem: gomod
  directories: [/, /test/tools, /tools/generate]
  schedule:
    interval: weekly
  allow:
  - dependency-type: all
  groups:
    modules:
      patterns: ["*"]
- package-ecosystem: github-actions
  directory: /
  schedule:
    interval: monthly
  groups:
    actions:
      patterns: ["*"]
