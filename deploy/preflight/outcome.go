package preflight

import "fmt"

// outcome collects the results of one check.
type outcome struct {
	check   string
	results []Result
}

func (o *outcome) report(status Status, message, fix string) {
	o.results = append(o.results, Result{o.check, status, message, fix})
}

// unknown records that err kept the check from being completed.
func (o *outcome) unknown(err error) {
	fix := ""
	if unauthorized(err) {
		fix = "run this as a user with that permission"
	}
	o.report(Unknown, err.Error(), fix)
}

// pass records that the check has passed, unless it has already reported something. It returns nil, so that a check can
// end with `return out.pass(...)`.
func (o *outcome) pass(format string, args ...any) error {
	if len(o.results) == 0 {
		o.report(Passed, fmt.Sprintf(format, args...), "")
	}
	return nil
}

// skip records that the check does not apply. It returns nil, as pass does.
func (o *outcome) skip(reason string) error {
	o.report(Skipped, reason, "")
	return nil
}
