package policy

import (
	"strings"

	"github.com/chancery-project/chancery/policy/istio/meshconfig"
)

// remarks is what a command has to tell the user about its input, apart from errors.
type remarks struct {
	checking bool // the command is check

	notes      []string // such as ignored mesh config fields
	gaps       []string // what a cluster or server did not supply
	unenforced []Wrong  // what Chancery does not enforce; only check collects it
}

// skipped records something that is not enforced. It is a warning of check, and a note of other commands.
func (r *remarks) skipped(source, message string) {
	if r.checking {
		r.unenforced = append(r.unenforced, Wrong{source, message})
	} else if !strings.HasSuffix(message, meshconfig.RegistryOnlyOff) {
		r.notes = append(r.notes, source+": "+message)
	}
}
