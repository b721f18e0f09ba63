package console

import (
	"regexp"
	"strings"

	"golang.org/x/net/html"
)

// longWord is the length from which a name may also wrap after a dot, a colon or an underscore.
const longWord = 16

// unbroken matches a long run of letters and digits, such as a key ID or a serial. Up to keyIDLength, it fits on a
// phone in a narrow font. A longer one has to be split somewhere.
var unbroken = regexp.MustCompile(`[0-9A-Za-z]{32,}`)

// flag matches the flag of a command, such as --consumer. A browser would break it after any hyphen.
var flag = regexp.MustCompile(`(^|\s)(--?[a-z][a-z-]{0,30})\b`)

const keyIDLength = 40

// adaptToWidth prepares a rendered page for narrow columns, so that no template has to. It lets names wrap at their
// separators, and gives each table cell the heading that the style sheet shows when the rows are stacked.
func adaptToWidth(page string) string {
	var out strings.Builder
	var headings []string // of the current table's columns
	var inHead bool
	column := 0
	element := "" // the name of the last tag if it was a start tag, or else empty
	for tokens := html.NewTokenizer(strings.NewReader(page)); ; {
		kind := tokens.Next()
		raw := string(tokens.Raw())
		if kind == html.ErrorToken {
			return out.String()
		}
		if kind == html.TextToken {
			if inHead && element == "th" {
				headings[len(headings)-1] += raw
			} else if element != "title" && element != "textarea" && element != "option" { // these cannot contain tags
				raw = breakable(raw)
			}
			out.WriteString(raw)
			continue
		}
		name, _ := tokens.TagName()
		if element = string(name); kind != html.StartTagToken {
			inHead = inHead && element != "thead"
			element = ""
		}
		switch element {
		case "thead":
			inHead = true
			headings = nil
		case "tr":
			column = 0
		case "th", "td":
			if inHead {
				headings = append(headings, "")
			} else if element == "td" && column < len(headings) && !strings.Contains(raw, " colspan=") {
				raw = raw[:len(raw)-1] + ` data-label="` + headings[column] + `">`
			}
			column++
		}
		out.WriteString(raw)
	}
}

// breakable inserts break opportunities into escaped text. Browsers would otherwise break a long name at any letter.
func breakable(text string) string {
	var out strings.Builder
	for word := range strings.SplitAfterSeq(text, " ") {
		separators := "/="
		if len(strings.TrimSpace(word)) >= longWord {
			separators = "/=.:_,"
		}
		for i := range len(word) {
			if i > 0 && strings.IndexByte(separators, word[i-1]) >= 0 && !strings.ContainsRune("/ \n", rune(word[i])) {
				out.WriteString("<wbr>")
			}
			out.WriteByte(word[i])
		}
	}
	text = flag.ReplaceAllString(out.String(), `$1<span class="flag">$2</span>`)
	return unbroken.ReplaceAllStringFunc(text, func(word string) string {
		if len(word) > keyIDLength {
			return `<span class="overlong">` + word + "</span>"
		}
		return `<span class="key">` + word + "</span>"
	})
}
