package downstream

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
)

func TestForgetAndAllowSayOnlyWhatHoldsForTheCluster(t *testing.T) {
	for name, c := range map[string]struct{ unjoined, issuer bool }{
		"joined": {false, true}, "an unused token": {true, false}, "an unused token after --replace": {true, true},
	} {
		was := &adminv1.DownstreamCluster{Name: "east", Follows: true, Unjoined: c.unjoined}
		if c.issuer {
			was.CountsUntil = timestamppb.Now()
		}
		var out strings.Builder
		printForgotten(&out, was)
		printAllowed(&out, was)
		for part, want := range map[string]bool{
			"issuer stays valid": c.issuer, "compromised": c.issuer, "downstream add east": c.unjoined,
			"may join again": !c.unjoined, "downstream allow east": !c.unjoined,
		} {
			if strings.Contains(out.String(), part) != want {
				t.Errorf("%s: want %q %t in:\n%s", name, part, want, &out)
			}
		}
	}
}
