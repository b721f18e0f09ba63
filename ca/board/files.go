package board

import "strings"

// The words of Evidence.Files. They are about files whose use nothing confirms, and a record has at least one.
const (
	FilesNone    = "none"    // no other word applies
	FilesPresent = "present" // a consumer writes such files
	FilesPending = "pending" // some may still have an SVID of an issuer that the goal leaves
	FilesOld     = "old"     // a connected agent reports that some have
)

// HasFiles reports whether a word applies to the replica's consumers.
func (e *Evidence) HasFiles(word string) bool {
	if e.Files != "" {
		return strings.Contains(e.Files, word)
	}
	// A replica up to 0.7.0 does not tell files from its other unverified consumers.
	mayHave := e.Unverified != Tally{}.Record()
	return mayHave && (word == FilesPresent || (word == FilesPending && len(e.Behind) > 0))
}
