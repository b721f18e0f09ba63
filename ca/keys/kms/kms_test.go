package kms

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestParseURI(t *testing.T) {
	for in, want := range map[string]string{
		"awskms:region=eu-central-1":                                                 "awskms:region=eu-central-1",
		"awskms:region=us-gov-west-1;profile=ca;credentials-file=/etc/aws":           "awskms:credentials-file=/etc/aws;profile=ca;region=us-gov-west-1",
		"gcpkms:ring=projects/my-p/locations/global/keyRings/ca":                     "gcpkms:ring=projects/my-p/locations/global/keyRings/ca",
		"gcpkms:ring=projects/my-p/locations/europe/keyRings/a;protection-level=hsm": "gcpkms:protection-level=hsm;ring=projects/my-p/locations/europe/keyRings/a",
		"azurekms:vault=my-vault;hsm=true":                                           "azurekms:hsm=true;vault=my-vault",
		"":                                                                           "error: expected a URI such as awskms:",
		"pkcs11:token=a":                                                             "error: expected a URI such as awskms:",
		"cloudkms:ring=a":                                                            "error: expected a URI such as awskms:",
		"awskms:":                                                                    `error: unknown or duplicate attribute ""`,
		"awskms:profile=a":                                                           "error: region is missing",
		"awskms:region=eu-central-1;region=eu-west-1":                                `error: unknown or duplicate attribute "region"`,
		"awskms:region=eu-central-1;secret-access-key=hunter2":                       `error: unknown or duplicate attribute "secret-access-key"; awskms supports credentials-file, profile, quota, region, role`,
		"awskms:region=http://evil":                                                  "error: region must be a region",
		"awskms:region=eu-central-1;credentials-file=aws":                            "error: credentials-file must be an absolute path",
		"gcpkms:ring=ca":                                                             "error: ring must be projects/PROJECT",
		"gcpkms:ring=projects/my-p/locations/l/keyRings/a/b":                         "error: ring must be projects/PROJECT",
		"gcpkms:ring=projects/my-p/locations/l/keyRings/../../x":                     "error: ring must be projects/PROJECT",
		"gcpkms:ring=projects/my-p/locations/l/keyRings/a;hsm=yes":                   `error: unknown or duplicate attribute "hsm"`,
		"azurekms:vault=evil.example/x":                                              "error: vault must be the name",
		"azurekms:vault=my-vault;hsm=yes":                                            "error: hsm must be true or false",
		"azurekms:" + strings.Repeat("a", 1100):                                      "error: expected a URI such as",
	} {
		u, err := ParseURI(in)
		got := ""
		if err != nil {
			got = "error: " + err.Error()
		} else {
			got = u.String()
		}
		if want != got && (err == nil || !strings.HasPrefix(got, want)) {
			t.Errorf("%.80s: got %s, want %s", in, got, want)
		}
		if strings.Contains(got, "hunter2") {
			t.Errorf("%s: the secret is in the error", in)
		}
	}
}

// TestEachTagBuilds checks that the code behind each KMS build tag builds and passes go vet.
func TestEachTagBuilds(t *testing.T) {
	if !process.Full() {
		t.Skip("links the binary three times; set CHANCERY_FULL=1")
	}
	for _, tag := range []string{"awskms", "gcpkms", "azurekms"} {
		for _, args := range [][]string{{"vet", "-tags", tag, "."}, {"build", "-tags", tag, "-o", os.DevNull, "github.com/chancery-project/chancery/cmd/chancery"}} {
			if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
				t.Errorf("go %s: %v\n%s", strings.Join(args, " "), err, out)
			}
		}
	}
}
