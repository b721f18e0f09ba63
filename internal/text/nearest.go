package text

import "strings"

// Nearest returns the name that word most likely misspells, or "" if none is close. Case does not count, and the first
// of equally close names wins.
func Nearest(word string, names []string) (nearest string) {
	limit := 1
	if len(word) > 5 {
		limit = 2
	}
	for _, name := range names {
		// Skip a name that is much shorter than the word. Also skip a very short name, because any short word is close
		// to it.
		if len(word) > len(name)+limit || len(name) <= limit {
			continue
		}
		if d := Distance(strings.ToLower(word), strings.ToLower(name)); d <= limit {
			nearest = name
			limit = d - 1 // only a closer name can replace it
		}
	}
	return nearest
}

// Distance counts the insertions, deletions, replacements and swaps of adjacent bytes that turn a into b. It takes time
// in proportion to the product of their lengths.
func Distance(a, b string) int {
	// Three rows of the table of distances between the prefixes of a and b.
	older := make([]int, len(b)+1)
	above := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		older, above, row = above, row, older
		row[0] = i + 1
		for j := range len(b) {
			replace := above[j]
			if a[i] != b[j] {
				replace++
			}
			row[j+1] = min(replace, above[j+1]+1, row[j]+1)
			if swapped := i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j]; swapped {
				row[j+1] = min(row[j+1], older[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
