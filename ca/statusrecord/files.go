package statusrecord

import "strings"

// HasFiles reports whether Files has a value such as wait.FilesPresent. Those values describe the files that the
// replica's consumers write for programs.
func (e *Evidence) HasFiles(word string) bool { return strings.Contains(e.Files, word) }
