package cli

import "regexp"

// ProjectURL precedes the path of a file in the repository, as in the runbook links of the chart's alerts.
const ProjectURL = "https://github.com/chancery-project/chancery/blob/main/"

var docsPath = regexp.MustCompile(`(^|[\s(])(docs/[\w-]+\.md)`)

// LinkDocs replaces each path of a page in the manual with its URL, because the manual is not installed with the binary.
func LinkDocs(text string) string { return docsPath.ReplaceAllString(text, "${1}"+ProjectURL+"$2") }
