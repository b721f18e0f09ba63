package cfssl

import (
	"bytes"
	"fmt"
	"log"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cloudflare/cfssl/config"
	cfssllog "github.com/cloudflare/cfssl/log"
)

// A cfssl upgrade that adds a setting must add a reader for it.
func TestEveryCFSSLSettingHasAReader(t *testing.T) {
	for f := range reflect.TypeFor[config.SigningProfile]().Fields() {
		if name := f.Tag.Get("json"); name != "" && fields[name] == nil {
			t.Errorf("no reader for %s", name)
		}
	}
}

func TestOnlySupportedCFSSLUsagesAreImported(t *testing.T) {
	supported := []string{"signing", "digital signature", "key encipherment", "server auth", "client auth"}
	check := func(usage string) {
		const file = `{"signing": {"profiles": {"p": {
			"expiry": "1h", "usages": ["signing", "server auth", "client auth", %q]}}}}`
		_, err := Import(fmt.Appendf(nil, file, usage), "")
		if (err == nil) != slices.Contains(supported, usage) || (err != nil && !strings.Contains(err.Error(), usage)) {
			t.Errorf("%s: %v", usage, err)
		}
	}
	for usage := range config.KeyUsage {
		check(usage)
	}
	for usage := range config.ExtKeyUsage {
		check(usage)
	}
	check("Server Auth")
}

func TestImportIsSilentAndAgreesWithCFSSL(t *testing.T) {
	data := []byte(`{"signing": {"profiles": {
		"mesh": {"usages": ["signing", "server auth", "client auth"], "expiry": "24h", "auth_key": "k"},
		"short": {"usages": ["digital signature", "server auth", "client auth"], "expiry": "90m"}
	}}, "auth_keys": {"k": {"type": "standard", "key": "0123456789abcdef"}}}`)
	loaded, err := config.LoadConfig(data)
	if err != nil {
		t.Fatal(err)
	}
	var logged bytes.Buffer
	level := cfssllog.Level
	writer := log.Writer()
	t.Cleanup(func() { cfssllog.Level = level; log.SetOutput(writer) })
	cfssllog.Level = cfssllog.LevelDebug
	log.SetOutput(&logged)

	profiles, err := Import(data, "")
	if err != nil || len(profiles) != len(loaded.Signing.Profiles) || logged.Len() > 0 {
		t.Fatalf("got %+v, %v; logged %q", profiles, err, &logged)
	}
	for _, p := range profiles {
		if want := loaded.Signing.Profiles[p.Name].Expiry.String(); p.Config.MaxTTL != want {
			t.Errorf("%s: maxTTL is %s; cfssl reads %s", p.Name, p.Config.MaxTTL, want)
		}
	}
}
