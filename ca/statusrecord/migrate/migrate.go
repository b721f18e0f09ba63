// Package migrate converts the status records of versions 2 and 3 to the content of version 4, as they are decoded.
// Releases up to 0.7.0 wrote only those versions. 0.8.0 writes them below state format 14, and at each orderly stop.
// The records of forgotten replicas are never rewritten, so any of them may be in a store.
//
// Those versions have neither named fields nor a reason for each consumer. A record has a sample of its replica's
// consumers, whose entries each have an ID, a name and a sentence that explains the consumer's state. The old versions
// keep the fields as the last entries of that sample, under reserved consumer IDs. They keep the reason only in the
// sentence.
package migrate

import (
	"math"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// The earlier versions. They differ only in whether a packed list of certificates precedes the plain one.
const (
	PlainVersion  = 2
	PackedVersion = 3
)

// The last ten consumer IDs are reserved for counts of verifiers by program. The IDs before them are those of
// textFields, in order.
const firstProgram = math.MaxUint64 - 9

var textFields = [...]string{
	"files", "facts", "unread", "config", "addresses", "stopped", "stale", "unverified", "next bundle key", "failure",
	"ztunnel domain", "sibling CRLs",
}

// Field returns the named field that an entry of the sample holds. It returns no name if the entry is a consumer. why
// is the entry's sentence, which holds the value of a text field. A program's entry has a name such as "verifier 3
// envoy", which gives the field "program envoy" with the value "3", followed by why on a second line.
func Field(consumer uint64, name, why string) (field, value string) {
	const firstText = firstProgram - uint64(len(textFields))
	if consumer < firstText {
		return "", ""
	}
	if consumer < firstProgram {
		if name != textFields[consumer-firstText] || why == "" {
			return "", ""
		}
		return name, why
	}
	rest, marked := strings.CutPrefix(name, "verifier ")
	count, program, _ := strings.Cut(rest, " ")
	if _, err := strconv.ParseUint(count, 10, 64); err != nil || !marked {
		return "", ""
	}
	if why == "" {
		return "program " + program, count
	}
	return "program " + program, count + "\n" + why
}

// Reason returns the reason that version 4 stores for a consumer's sentence. It is 0 if the reason can still be derived
// from the sentence.
func Reason(why string) wait.Reason {
	if strings.HasSuffix(why, " [exited]") && !strings.Contains(why, "needs action: ") {
		return wait.OnlyExited
	}
	return 0
}
