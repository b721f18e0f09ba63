package platforms

import (
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/process"
)

// keptSecrets has the Secrets of a release, as NAMESPACE/NAME, and whether the admission policy must keep each.
var keptSecrets = map[string]bool{
	"chancery/chancery-sealing-key":           true,
	"chancery-state/chancery-state":           true,
	"chancery-state/chancery-state-notes":     true,
	"chancery-state/chancery-state-rows-127":  true,
	"key-store/chancery-key-0a":               true, // its namespace has the label
	"chancery/chancery-restore":               false,
	"chancery/chancery":                       false, // the name of a protected namespace
	"chancery-backups/chancery-backup-latest": false,
	"default/chancery-sealing-key":            false,
	"default/chancery-state":                  false,
}

// releaseSecrets tests what the admission policy does to Secrets.
type releaseSecrets struct {
	*releaseCluster
	t *testing.T
}

func createSecrets(t *testing.T, k *releaseCluster) releaseSecrets {
	s := releaseSecrets{k, t}
	s.createNamespace("key-store", map[string]string{"chancery.dev/keep": "true"})
	s.create("chancery", "chancery-sealing-key")
	return s
}

func (s releaseSecrets) createNamespace(name string, labels map[string]string) {
	s.t.Helper()
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
	_, err := s.Client.CoreV1().Namespaces().Create(s.t.Context(), namespace, metav1.CreateOptions{})
	check(s.t, err)
}

// create makes sure that a Secret exists.
func (s releaseSecrets) create(namespace, name string) {
	s.t.Helper()
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err := s.Client.CoreV1().Secrets(namespace).Create(s.t.Context(), secret, metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		check(s.t, err)
	}
}

var dryRun = metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}

func isKept(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "chancery.dev/allow-deletion=true")
}

func (s releaseSecrets) awaitProtected(namespace, name string) {
	s.t.Helper()
	process.Eventually(s.t, timeout, namespace+"/"+name+" is protected", func() error {
		if err := s.Client.CoreV1().Secrets(namespace).Delete(s.t.Context(), name, dryRun); !isKept(err) {
			return fmt.Errorf("its deletion returns %v", err)
		}
		return nil
	})
}

func (s releaseSecrets) checkProtection() {
	t := s.t
	s.awaitProtected("chancery", "chancery-sealing-key")
	for secret, kept := range keptSecrets {
		namespace, name, _ := strings.Cut(secret, "/")
		s.create(namespace, name)
		api := s.Client.CoreV1().Secrets(namespace)
		only := metav1.ListOptions{FieldSelector: "metadata.name=" + name}
		for how, err := range map[string]error{
			"by name":         api.Delete(t.Context(), name, dryRun),
			"as a collection": api.DeleteCollection(t.Context(), dryRun, only),
		} {
			if isKept(err) != kept || (!kept && err != nil) {
				t.Errorf("deleting %s %s returns %v", secret, how, err)
			}
		}
	}
	// A server deletes a retired key.
	s.Kubectl(t, "-n", "key-store", "delete", "secret", "chancery-key-0a",
		"--as=system:serviceaccount:chancery:chancery", "--as-group=system:masters").Must()
}

// followRecipes runs the manual's commands that replace or delete protected Secrets.
func (s releaseSecrets) followRecipes() {
	t := s.t
	const guide = "operate/recovery.md"
	check(t, os.WriteFile(s.Path("state.key"), []byte("right"), 0o600))
	s.paste(t, guide, "Replace a wrong sealing key")
	key, err := s.Client.CoreV1().Secrets("chancery").Get(t.Context(), "chancery-sealing-key", metav1.GetOptions{})
	if check(t, err); string(key.Data["state.key"]) != "right" {
		t.Errorf("the sealing key is %q", key.Data)
	}
	s.paste(t, guide, "Discard another CA")
	left, err := s.Client.CoreV1().Secrets("chancery-state").List(t.Context(), metav1.ListOptions{})
	if check(t, err); len(left.Items) > 0 {
		t.Errorf("%d Secrets of the state are left", len(left.Items))
	}
	s.awaitProtected("chancery", "chancery-sealing-key")
}
