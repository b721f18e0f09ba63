package cli

import (
	"regexp"

	"github.com/chancery-project/chancery/internal/process"
)

var (
	docsPath = regexp.MustCompile(`(^|[\s(])(docs/[\w/-]+\.md)`)
	// release matches the versions that have a tag, unlike "devel" and Go's pseudo-versions.
	release = regexp.MustCompile(`^v?(\d+\.\d+\.\d+(?:-[a-z]+[.\d]*)?)$`)
)

// ProjectURL precedes the path of a file in the repository, as in the runbook links of the chart's alerts. It has the
// tag of a release, so that its links still work after pages have moved.
func ProjectURL(version string) string {
	ref := "main"
	if m := release.FindStringSubmatch(version); m != nil {
		ref = "v" + m[1]
	}
	return "https://github.com/chancery-project/chancery/blob/" + ref + "/"
}

// LinkDocs replaces the paths of the manual's pages with URLs, because the manual is not installed.
func LinkDocs(text string) string {
	return docsPath.ReplaceAllString(text, "${1}"+ProjectURL(process.Version())+"$2")
}
