package agent

import (
	"errors"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/selector"
)

// maxMismatches is how many registrations a refusal compares with the process.
const maxMismatches = 3

// unmatched is the error for a process that matches no registration.
type unmatched struct {
	process       *selector.Process
	registrations []*registration
}

func (unmatched) Error() string { return "no registration matches the process" }

// explain adds both sides of the selectors that failed. The result is for the log and for admins, never for the caller.
func (u unmatched) explain() error {
	sets := collect.Map(u.registrations, func(r *registration) selector.Set { return r.selectors })
	parts := []string{fmt.Sprintf("%v (%s)", u, u.process.Describe())}
	all := u.process.Mismatches(sets)
	for _, m := range all[:min(len(all), maxMismatches)] {
		parts = append(parts, fmt.Sprintf("%s needs %s, but the process has %s",
			u.registrations[m.Set].id.Path(), m.Wanted, m.Actual))
	}
	if n := len(all) - maxMismatches; n > 0 {
		parts = append(parts, text.Phrase(n, "other registration differs more", "other registrations differ more"))
	}
	return errors.New(strings.Join(parts, "; "))
}
