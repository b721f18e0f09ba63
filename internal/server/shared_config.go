package server

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/internal/health"
	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/trust"
)

// sharedDigests returns KEY=DIGEST for each key that decides whom a replica trusts.
func (s *Settings) sharedDigests() []string {
	domains := lists.Map(s.federation.Domains(), trust.Domain.String)
	return []string{
		digestOf("admins", s.Admins), digestOf("viewers", s.Viewers), digestOf("scopes", s.Scopes),
		digestOf("federation", domains),
	}
}

// digestOf ignores the order of the entries.
func digestOf[T any](key string, entries []T) string {
	encoded := lists.Map(entries, func(entry T) []byte {
		data, _ := json.Marshal(entry) // it was decoded from JSON
		return data
	})
	slices.SortFunc(encoded, bytes.Compare)
	return fmt.Sprintf("%s=%.8x", key, sha256.Sum256(slices.Concat(encoded...)))
}

// sharedConfigProblems names the running replicas that trust others than this one does.
func (s *core) sharedConfigProblems() []*health.Result {
	own := s.current().sharedDigests()
	var cases []string
	for _, n := range s.board.Others() {
		running := !n.Stopped() && time.Since(n.Seen) < 2*board.Beat
		for _, digest := range n.Config() {
			if key, _, _ := strings.Cut(digest, "="); running && !slices.Contains(own, digest) {
				cases = append(cases, key+" at replica "+n.Replica)
			}
		}
	}
	return health.Bad("config.differs", "replica "+s.board.Replica(), "has other settings", cases...)
}
