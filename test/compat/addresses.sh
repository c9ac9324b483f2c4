#!/bin/sh
# Prints the pages and headings of the manual that a revision names in its messages, alerts, chart and comments.
# make record-release stores them, and archtest checks that they stay.
set -eu
git grep -ohE 'docs/[a-z0-9/-]+\.md(#[a-z0-9-]+)?' "$1" -- '*.go' charts examples ':!*_test.go' ':!test' ':!bench' |
	LC_ALL=C sort -u | while read -r address; do
	if git cat-file -e "$1:${address%#*}" 2>/dev/null; then echo "$address"; fi # others are pages of other projects
done
