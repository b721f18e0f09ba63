package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestJWTWorkloadsOnAMachine(t *testing.T) {
	t.Parallel()
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{JWT: struct{}{}, IssuanceLog: "log"}), "vm1")
	web := a.register(t, "/web", fmt.Sprint("uid:", os.Getuid()))
	a.register(t, "/other", "uid:61001")
	socket := workloadapi.WithAddr("unix://" + a.socket)
	fetch := func(path string) ([]*jwtsvid.SVID, error) {
		id, _ := spiffeid.FromString("spiffe://" + trustDomain + path)
		if path == "" {
			id = spiffeid.ID{}
		}
		return workloadapi.FetchJWTSVIDs(t.Context(), jwtsvid.Params{Audience: jwtAudience, Subject: id}, socket)
	}
	svids, err := fetch("")
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, svid := range svids {
		valid, err := workloadapi.ValidateJWTSVID(t.Context(), svid.Marshal(), jwtAudience, socket)
		if err != nil {
			t.Fatal(err)
		}
		got += valid.ID.Path() + "=" + svid.Hint + " "
	}
	if got != "/web=web /machine/vm1= " {
		t.Errorf("got tokens for %s", got)
	}
	out := MustRun(t, "svid", "fetch", "--jwt", "--audience", jwtAudience, "--hint", "web", "--socket", a.socket)
	if out != svids[0].Marshal()+"\n" {
		t.Error("--hint selected another token")
	}

	denied := func(path string) {
		t.Helper()
		Eventually(t, waitTimeout, path+" is denied", func() error {
			if _, err := fetch(path); status.Code(err) != codes.PermissionDenied {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}
	denied("/other")

	refuses := func(when string) {
		t.Helper()
		_, err := workloadapi.ValidateJWTSVID(t.Context(), svids[0].Marshal(), jwtAudience, socket)
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "(revoked)") {
			t.Errorf("the old token %s: %v", when, err)
		}
		if _, err := workloadapi.ValidateJWTSVID(t.Context(), svids[1].Marshal(), jwtAudience, socket); err != nil {
			t.Errorf("another identity's token %s: %v", when, err)
		}
	}
	a.admin(t, "revoke", "/web")
	refuses("after the revocation")
	a.admin(t, "restore", "/web")
	refuses("after the restore")
	fresh, err := fetch("/web")
	if err == nil {
		_, err = workloadapi.ValidateJWTSVID(t.Context(), fresh[0].Marshal(), jwtAudience, socket)
	}
	if err != nil {
		t.Errorf("the first token after the restore: %v", err)
	}

	a.admin(t, "registration", "delete", web)
	denied("/web")
	a.admin(t, "machine", "evict", "vm1")
	denied("")
}
