package status

import (
	"regexp"
	"strings"

	"github.com/chancery-project/chancery/health"
)

// ownCommand matches a sentence that is nothing but a command for the CA that was asked.
var ownCommand = regexp.MustCompile("Run `(chancery (?:rotate|downstream) [^`]+)`\\.")

// selectServer completes the commands in the remedies with the flags that select the server, so that they run as they
// are printed.
func selectServer(findings []health.Finding, flags string) {
	template := "Run `${1}" + strings.ReplaceAll(flags, "$", "$$") + "`."
	for i := range findings {
		findings[i].Remedy = ownCommand.ReplaceAllString(findings[i].Remedy, template)
	}
}
