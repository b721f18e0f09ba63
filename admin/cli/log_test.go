package cli

import (
	"strings"
	"testing"
)

func TestInvalidLogFlags(t *testing.T) {
	for _, f := range []LogFlags{{"loud", "text"}, {"info", "xml"}} {
		if _, err := f.Logger(t.Output()); err == nil || !strings.Contains(err.Error(), "use ") {
			t.Errorf("%+v: got %v", f, err)
		}
	}
}
