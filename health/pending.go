package health

import (
	"fmt"
	"slices"
	"strings"
)

// Pending describes what Judge does not report yet: what has not been checked since the server started, and failures
// that may still pass by themselves. A server is known to be healthy only if it has no findings and nothing is pending.
func Pending(s *State) (all []string) {
	findings := Judge(s)
	add := func(id, subject, format string, args ...any) {
		reported := func(f Finding) bool { return f.ID == id && strings.HasPrefix(f.Subject, subject) }
		if !slices.ContainsFunc(findings, reported) {
			all = append(all, OneLine(fmt.Sprintf(format, args...)))
		}
	}
	for _, k := range s.Keys {
		if s.Running && k.Checked == nil && k.Error == "" && k.Unknown == "" {
			add("key.unwatched", "key of "+k.Name, "the key of %s has not been checked yet", k.Name)
		}
	}
	if st := s.Store; st != nil && st.Confirmed == nil && s.Running {
		add("store.down", "", "the store has not confirmed the authority document yet")
	}
	if p := s.Policies; p != nil && p.Unread {
		add("policy.failing", "", "policies are not loaded yet%s", because(p.Error))
	}
	if e := s.Kubernetes.Naming; e != "" {
		add("naming.failing", "", "secure naming is not loaded yet: %s", e)
	}
	if c := s.CRLs; c != nil && c.Error != "" {
		add("crl.stale", "", "updating the CRLs failed, and is being retried: %s", c.Error)
	}
	if r := s.Rotation; r != nil && r.Failure != "" {
		add("rotation.failing", "", "a step of %s failed, and is being retried: %s", r.Name(), r.Failure)
	}
	for _, f := range s.Federation {
		switch subject := "trust domain " + f.TrustDomain; {
		case f.Error != "":
			add("federation.failing", subject, "fetching the bundle of %s failed, and is being retried: %s",
				f.TrustDomain, f.Error)
		case f.Since == nil:
			add("federation.failing", subject, "the bundle of %s has not been fetched yet", f.TrustDomain)
		}
	}
	for _, why := range s.Retrying {
		said := strings.TrimSuffix(OneLine(why), "...")
		if !slices.ContainsFunc(findings, func(f Finding) bool { return strings.Contains(f.Problem, said) }) &&
			!slices.ContainsFunc(all, func(line string) bool { return strings.Contains(line, said) }) {
			all = append(all, "being retried: "+OneLine(why))
		}
	}
	for _, f := range s.Reported {
		if f.Severity == Unknown {
			all = append(all, f.Sentence())
		}
	}
	return all
}

// onlyWaiting reports whether a list of reasons says no more than that sources have not been read yet.
func onlyWaiting(reasons string) bool {
	return !slices.ContainsFunc(strings.Split(OneLine(reasons), "; "), func(reason string) bool {
		return reason != "" && !strings.Contains(reason, " yet")
	})
}
