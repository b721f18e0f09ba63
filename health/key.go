package health

import (
	"strings"
	"time"
)

const slowKey = time.Second

// Key is an authority's private key.
type Key struct {
	Name        string     `json:"name"`  // "issuer ID" or "root ID"
	Store       string     `json:"store"` // where it is stored
	Checked     *time.Time `json:"checked,omitempty"`
	SignSeconds float64    `json:"signSeconds"`
	Waiting     *time.Time `json:"waitingSince,omitempty"` // for a signature
	Error       string     `json:"error,omitempty"`
	Unknown     string     `json:"unknown,omitempty"` // why it was not checked
}

// judgeKey reports a private key that fails, is slow, or is not being checked.
func judgeKey(k *Key, at moment) []Finding {
	severity := CriticalIf(strings.HasPrefix(k.Name, KindIssuer+" ")) // a root key is needed only for the next issuer
	subject := "key of " + k.Name
	switch {
	case k.Unknown != "":
		return []Finding{Found("unchecked", Warning, subject, "could not be checked: %s", k.Unknown)}
	case k.Error != "":
		return []Finding{Found("key.failed", severity, subject, "(%s) cannot sign: %s", k.Store, k.Error)}
	case k.Waiting != nil && at.now.Sub(*k.Waiting) > Grace("key.slow"):
		return []Finding{Found("key.slow", Warning, subject, "(%s) has not responded for %s",
			k.Store, Span(at.now.Sub(*k.Waiting)))}
	case k.SignSeconds > slowKey.Seconds():
		return []Finding{Found("key.slow", Warning, subject, "(%s) took %.1f s for a signature", k.Store,
			k.SignSeconds)}
	case at.running && k.Waiting == nil && checkOverdue(k, at):
		return []Finding{Found("key.unwatched", Warning, subject, "was not checked within the last %s",
			Span(Grace("key.unwatched")))}
	case at.running && k.Checked == nil:
		return []Finding{Found("key.unwatched", Unknown, subject, "has not been checked yet")}
	}
	return nil
}

// checkOverdue reports whether a running server should have checked a key again, or for the first time.
func checkOverdue(k *Key, at moment) bool {
	if k.Checked == nil {
		return !at.starting
	}
	return at.now.Sub(*k.Checked) > Grace("key.unwatched")
}
