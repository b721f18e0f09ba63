package bootstrap

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestRecoveryFromATheft(t *testing.T) {
	process.SkipShort(t)
	const name = "chancery-recover"
	stolen := keys.NewSealingKey()
	r := newRelease(t, apiserver.Start(t, ""), "theft", stolen)
	r.check(r.prepare(""))
	r.start(names.FirstServer)
	c := r.c
	k := must(connect(r.c.State))
	c.RecoverFrom = name
	secret := func(name string) *corev1.Secret {
		return must(r.api.Client.CoreV1().Secrets(c.Namespace).Get(t.Context(), name, metav1.GetOptions{}))
	}
	r.fails(Prepare(t.Context(), c, r.Output()), "which does not exist")
	r.put(name, "since", []byte("1d\r\n"))
	r.check(Prepare(t.Context(), c, r.Output()))
	key := secret(names.KeySecret).Data[keyField]
	r.sealer = must(keys.ParseSealer(string(key), ""))
	r.check(os.WriteFile(filepath.Join(r.dir, keyField), key, 0o600))
	pin := r.document().Of(c.Domain).BundleKey.Pin()
	expect := func() {
		t.Helper()
		r.check(Prepare(t.Context(), c, r.Output()))
		if got := secret(names.KeySecret).Data; len(got) != 1 || string(got[keyField]) != string(key) || string(key) == stolen {
			t.Fatal("the Secret does not hold the new sealing key alone")
		}
		if got := r.document().Of(c.Domain).BundleKey.Pin(); got != pin {
			t.Fatalf("the pin is %s, and was %s after the recovery", got, pin)
		}
	}

	t.Log("an attempt finishes one that was interrupted after the state, or after the report")
	for _, hasReport := range []bool{false, true} {
		r.check(k.setKeys(t.Context(), c, map[string]any{keyField: []byte(stolen), nextKeyField: key}))
		r.check(k.annotate(t.Context(), k.config.Namespace, k.config.Name, map[string]any{recoveredFrom: nil}))
		if !hasReport {
			r.put(name, "since", []byte("1d"))
		}
		expect()
		if report := secret(name).Annotations[recoveryReport]; !strings.Contains(report, "The new CA pin is "+pin) {
			t.Errorf("the report lacks the pin %s:\n%s", pin, report)
		}
	}

	t.Log("the value stays set, also through the loss and the restore of the state")
	r.put(names.RestoreSecret, backupField, must(r.backUp()))
	r.remove(c.Namespace, name)
	r.loseState()
	c.RestoreFrom = names.RestoreSecret
	expect()
	c.RestoreFrom = ""
	expect()
	r.put(name, "since", []byte("1d"))
	r.fails(Prepare(t.Context(), c, r.Output()), "choose a new name")
}
