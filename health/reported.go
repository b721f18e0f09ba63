package health

import "slices"

// Reported returns the finding for a problem that a server has judged itself. A server of another release may use an ID
// that is not in this catalogue.
func Reported(id string, critical bool, subject, problem string) Finding {
	e, ok := entry(id)
	if !ok {
		e.Meaning = "The server reports a finding that this version of chancery does not know."
		e.Remedy = "Look up its ID in docs/reference/findings.md of the server's version."
	}
	severity := Warning
	if critical {
		severity = Critical
	}
	return Finding{id, severity, subject, OneLine(problem), e.Meaning, e.Remedy}
}

// withReported adds the server's own findings. One that was also derived from the status fields only
// contributes its remedy.
func (s *State) withReported(all []Finding) []Finding {
	derived := len(all)
	for _, r := range s.Reported {
		i := slices.IndexFunc(all[:derived], func(f Finding) bool { return f.ID == r.ID && f.Subject == r.Subject })
		if i < 0 {
			all = append(all, r)
		} else {
			all[i].Remedy = r.Remedy
		}
	}
	return all
}
