package agent

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/sync/client"
)

func TestOnlyATokenThatIsOverdueIsAFinding(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	issued := time.Unix(1e9, 0)
	expect := func(token string, age time.Duration, want string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
		all, _ := tokenFindings(t.Context(), file, issued.Add(age))
		if f := cmp.Or(all...); f.ID != want || strings.Contains(f.Problem, "c2VjcmV0") {
			t.Errorf("%s after %s: got %v, want %q", token, age, f, want)
		}
	}
	with := func(claims string) string {
		encode := base64.RawURLEncoding.EncodeToString
		return encode([]byte(`{"alg":"ES256"}`)) + "." + encode([]byte(claims)) + ".c2VjcmV0"
	}
	lasting := func(d time.Duration) string {
		return with(fmt.Sprintf(`{"iat":%d,"exp":%d}`, issued.Unix(), issued.Add(d).Unix()))
	}
	for lifetime, from := range map[time.Duration]time.Duration{
		10 * time.Minute: 10 * time.Minute, 30 * time.Minute: 29 * time.Minute, time.Hour: 54 * time.Minute,
		10 * time.Hour: 9 * time.Hour,
	} {
		expect(lasting(lifetime), lifetime*8/10+100*time.Second, "") // a kubelet's ordinary refresh
		expect(lasting(lifetime), from-time.Second, "")
		expect(lasting(lifetime), from, syncwire.TokenExpiring)
		expect(lasting(lifetime), 2*lifetime, syncwire.TokenExpiring)
	}
	expect(with(`{"iat":1000000000}`), 1000*time.Hour, "")
	expect(with(`{"exp":1000000060}`), 59*time.Second, "")
	expect(with(`{"exp":1000000060}`), time.Minute, syncwire.TokenExpiring)
	expect("", 0, syncwire.TokenUnusable)
	expect("c2VjcmV0", 0, syncwire.TokenUnusable)
}

func TestAMachineKeyIsExposedOnlyIfEveryoneCanReadIt(t *testing.T) {
	dir := t.TempDir()
	for mode, want := range map[os.FileMode]int{0o600: 1, 0o660: 1, 0o644: 2} {
		if err := errors.Join(os.WriteFile(join.File(dir), nil, mode), os.Chmod(join.File(dir), mode)); err != nil {
			t.Fatal(err)
		}
		if all := enrollmentFindings(dir); len(all) != want || all[0].ID != syncwire.EnrollmentUnusable {
			t.Errorf("mode %o: %v", mode, all)
		}
	}
}

func TestOnlyAPodsOwnChoiceCountsAsMisannotated(t *testing.T) {
	for _, c := range []struct {
		registration, reason string
		want                 bool
	}{{"", "CHOICE_INVALID", true}, {"db", "CHOICE_INVALID", false}, {"", "TOKEN_EXPIRED", false}} {
		k := &IdentityManager{requester: &requester{subject: subject{registration: c.registration}}}
		k.lastRefusal.Store(&client.Refused{Code: codes.PermissionDenied, Reason: c.reason})
		if k.misannotated() != c.want {
			t.Errorf("%+v", c)
		}
	}
}
