// Package paging searches, sorts and pages the lists of the admin API. Each replica applies it to its own rows. The
// console joins the results.
package paging

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/chancery-project/chancery/api/adminv1"
)

// maxSearch limits a search, in bytes, because each word is compared with each row.
const maxSearch = 1024

// Search holds the words that a row must all contain, in any case. It is not safe for concurrent use.
type Search struct {
	words [][]byte
	text  []byte // reused for each row
}

// NewSearch splits a search into words.
func NewSearch(words string) (*Search, error) {
	if len(words) > maxSearch {
		return nil, fmt.Errorf("the search has %d bytes; the limit is %d", len(words), maxSearch)
	}
	return &Search{words: bytes.Fields([]byte(strings.ToLower(words)))}, nil
}

// Matches reports whether each word is in one of the fields.
func (s *Search) Matches(fields ...string) bool { return s.matches(fields) }

// MatchesRefusal reports whether a refusal contains the words.
func (s *Search) MatchesRefusal(r *adminv1.RecentRefusal) bool {
	return s.Matches(r.GetReason(), r.GetDetail(), r.GetCaller(), r.GetRequested(), r.GetPod(), r.GetRemote())
}

// MatchesLabeled reports whether each word is in one of the fields, or in KEY=VALUE of a label whose key is searched.
func (s *Search) MatchesLabeled(labels map[string]string, searched func(key string) bool, fields ...string) bool {
	if s.matches(fields) {
		return true
	}
	// matches has left the fields in s.text, so one search can have words of both kinds.
	for key, value := range labels {
		if searched(key) {
			s.text = append(appendLower(s.text, key), '=')
			s.text = append(appendLower(s.text, value), ' ')
		}
	}
	return s.textMatches()
}

// matches reports whether each word is in one of the fields, or in the hex form of a raw field. Unless the search is
// empty, it leaves the searched text in s.text.
func (s *Search) matches(fields []string, raw ...[]byte) bool {
	if len(s.words) == 0 {
		return true
	}
	s.text = s.text[:0]
	for _, field := range fields {
		s.text = append(appendLower(s.text, field), ' ')
	}
	for _, field := range raw {
		s.text = append(hex.AppendEncode(s.text, field), ' ')
	}
	return s.textMatches()
}

func (s *Search) textMatches() bool {
	return !slices.ContainsFunc(s.words, func(word []byte) bool { return !bytes.Contains(s.text, word) })
}

// appendLower appends s in lower case. It allocates no string if s is ASCII.
func appendLower(to []byte, s string) []byte {
	for i := range len(s) {
		switch c := s[i]; {
		case c >= utf8.RuneSelf:
			return append(to, strings.ToLower(s[i:])...)
		case 'A' <= c && c <= 'Z':
			to = append(to, c-'A'+'a')
		default:
			to = append(to, c)
		}
	}
	return to
}

// Fingerprint abbreviates a key, so that the rows of several replicas can be matched without transferring them. It is
// part of the admin API.
func Fingerprint(key []byte) uint64 {
	sum := sha256.Sum256(key)
	return binary.BigEndian.Uint64(sum[:])
}

// Nearest returns the limit rows that are nearest to a cursor. The rows are sorted, and all come after the cursor or,
// with backward, before it.
func Nearest[T any](rows []T, limit uint32, backward bool) []T {
	n := int(min(int64(len(rows)), int64(limit)))
	if backward {
		return rows[len(rows)-n:]
	}
	return rows[:n]
}
