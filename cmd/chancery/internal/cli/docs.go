package cli

import "regexp"

// ProjectURL precedes the path of a file in the repository, as in the runbook links of the chart's alerts.
const ProjectURL = "https://github.com/chancery-project/chancery/blob/main/"

var docsPath = regexp.MustCompile(`(^|[\s(])(docs/[\w/-]+\.md)`)

// LinkDocs replaces the paths of the manual's pages with URLs, because the manual is not installed.
func LinkDocs(text string) string { return docsPath.ReplaceAllString(text, "${1}"+ProjectURL+"$2") }
