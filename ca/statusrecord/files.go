package statusrecord

import "strings"

// HasFiles reports whether a word such as wait.FilesPresent applies to the replica's consumers.
func (e *Evidence) HasFiles(word string) bool { return strings.Contains(e.Files, word) }
