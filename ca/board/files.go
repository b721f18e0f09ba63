package board

import (
	"strings"

	"github.com/chancery-project/chancery/internal/lib/wait"
)

// HasFiles reports whether a word such as wait.FilesPresent applies to the replica's consumers.
func (e *Evidence) HasFiles(word string) bool {
	if e.Files != "" {
		return strings.Contains(e.Files, word)
	}
	// A replica up to 0.7.0 does not tell files from its other unverified consumers.
	mayHave := e.Unverified != Tally{}.Record()
	return mayHave && (word == wait.FilesPresent || (word == wait.FilesPending && len(e.Behind) > 0))
}
