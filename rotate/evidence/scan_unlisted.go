package evidence

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file adds to a scan the lagging consumers that have no entry.

// addUntracked adds the consumers without an entry: calls in progress, and the server's own certificate. Their names
// are hashed into consumer IDs and must not change.
func (s *scan) addUntracked() {
	if s.rules.phase.goal.IsZero() || s.rules.phase.goal.PinnedOnly {
		return
	}
	add := func(name, what, why string, until time.Time) {
		c := hash(name, s.rules.config.StatusRecords.Replica(), what)
		s.out.Behind = append(s.out.Behind,
			statusrecord.Behind{Consumer: c, Until: until.Truncate(time.Second).Add(time.Second).UTC()})
		// Another replica may show the name.
		name = fmt.Sprintf("replica %.100s, %s", s.rules.config.StatusRecords.Replica(),
			strings.Replace(name, "this server's", "its", 1))
		s.sample = append([]statusrecord.Laggard{{Consumer: c, Name: name, Why: why}}, s.sample...)
	}
	const what = "certificates that are being signed"
	if !s.inFlight.awaitEntering() {
		add(what, "", "a moment ago", s.now.Add(s.rules.config.MaxLifetime))
	}
	for _, k := range s.inFlight.inUse() {
		if slices.Contains(s.rules.phase.goal.Leave, k.issuer) || k.generation < s.rules.phase.goal.Generation {
			add(what, fmt.Sprintf("%s %d", k.issuer, k.generation), fmt.Sprintf(
				"by issuer %s, with bundle generation %d, a moment ago", k.issuer, k.generation),
				s.now.Add(s.rules.config.MaxLifetime))
		}
	}
	if s.rules.config.Own == nil {
		return
	}
	cert := s.rules.config.Own.Leaf()
	if cert == nil || !s.now.Before(cert.NotAfter) {
		return
	}
	if issuer := hex.EncodeToString(cert.AuthorityKeyId); slices.Contains(s.rules.phase.goal.Leave, issuer) {
		add("this server's own certificate", "", "is from issuer "+issuer, cert.NotAfter)
	}
}

// addInherited adds the consumers that the previous process listed, unless this one has judged them.
func (s *scan) addInherited() {
	for _, b := range s.rules.previous.behind {
		if s.judged[b.Consumer] || !s.now.Before(b.Until) {
			continue
		}
		b.Here = false
		s.out.Behind = append(s.out.Behind, b)
		if len(s.sample) < 10*statusrecord.MaxSample {
			s.sample = append(s.sample, statusrecord.Laggard{
				Consumer: b.Consumer, Name: "a consumer from before this server's last start",
				Why: "has not reported to this server since",
			})
		}
	}
}
