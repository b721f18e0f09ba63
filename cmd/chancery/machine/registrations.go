package machine

import (
	"context"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// maxNamed limits the registrations that a message names.
const maxNamed = 10

// registrationsOf describes the registrations that the next machine of a name gets, or returns "" if there are none.
// No machine must be enrolled under the name. The command has already made its change, so an error is only described.
func (in invocation) registrationsOf(ctx context.Context, name string) string {
	list := "`chancery registration list --machine " + name + "`"
	page, err := in.registrations.ListRegistrations(ctx,
		&adminv1.ListRegistrationsRequest{Machine: name, Limit: maxNamed})
	if err != nil {
		return fmt.Sprintf("The next machine named %s gets the registrations of that name, which could not be "+
			"listed (%s); run %s.", name, process.Printable(err.Error()), list)
	}
	if len(page.GetRegistrations()) == 0 {
		return ""
	}
	lines := collect.Map(page.GetRegistrations(), func(r *adminv1.RegistrationInfo) string {
		return "  " + r.GetId() + "  " + process.Printable(r.GetSpiffeId())
	})
	count := len(lines) + int(page.GetOmitted())
	if count > len(lines) {
		lines = append(lines, fmt.Sprintf("  and %d more; %s shows all", page.GetOmitted(), list))
	}
	return fmt.Sprintf("The name %s has %s, which the next machine of that name gets:\n%s\n"+
		"`chancery registration delete ID` removes one.", name, text.Count(count, "registration"),
		strings.Join(lines, "\n"))
}
