package bootstrap

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// release is an installation on a real API server. Prepare and Backup run with the permissions that the chart gives.
type release struct {
	*testing.T
	api     *apiserver.Server
	c       Config
	dir     string // has the sealing key, and a volume for each server
	sealer  *keys.Sealer
	backups int
}

func emptyRelease(t *testing.T, api *apiserver.Server, name string) *release {
	return &release{T: t, api: api, dir: t.TempDir(), c: Config{
		Domain: must(trust.ParseDomain("cluster.local")), Namespace: name, BackupNamespace: name + "-backups",
		State: kubestore.Config{Namespace: name + "-state", Kubeconfig: api.AdminKubeconfig},
	}}
}

// newRelease has the permissions of Helm's hook.
func newRelease(t *testing.T, api *apiserver.Server, name, key string) *release {
	r := emptyRelease(t, api, name)
	r.sealer = must(keys.ParseSealer(key, ""))
	r.check(os.WriteFile(filepath.Join(r.dir, keyField), []byte(key), 0o600))
	for _, namespace := range []string{name, r.c.State.Namespace} {
		must(api.Client.CoreV1().Namespaces().Create(t.Context(),
			&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, metav1.CreateOptions{}))
	}
	objects := must(exec.Command(process.Tool(t, "kubernetes/bin/helm"), "template", "chancery",
		filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", name, "--kube-version", "1.34.0",
		"--is-upgrade", "-s", "templates/prepare.yaml", "-s", "templates/backup.yaml", "--set", fmt.Sprintf(
			"image=x,restoreFrom=%s,stateNamespace=%s,backup.namespace=%s",
			names.RestoreSecret, r.c.State.Namespace, r.c.BackupNamespace)).Output())
	apply := exec.Command(process.Tool(t, "kubernetes/bin/kubectl"), "apply", "--server-side", "--validate=false",
		"-f", "-", "--kubeconfig", api.AdminKubeconfig, "--cache-dir", r.dir)
	apply.Stdin = bytes.NewReader(objects)
	if out, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	r.put(names.KeySecret, keyField, []byte(key))
	// The API server learns of bindings with a delay.
	for account, object := range map[string][2]string{
		"chancery-prepare": {name, names.RestoreSecret}, "chancery-backup": {r.c.BackupNamespace, names.LatestBackup},
	} {
		k := must(connect(r.as(account).State))
		process.Eventually(t, process.Timeout, account+" has its permissions", func() error {
			_, err := k.get(t.Context(), "secrets", object[0], object[1], nil)
			return err
		})
	}
	return r
}

func (r *release) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *release) fails(err error, want string) {
	r.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		r.Fatalf("got %v, want %q", err, want)
	}
}

// as returns the config with the credentials of a service account.
func (r *release) as(account string) Config {
	c := r.c
	c.State.Kubeconfig = filepath.Join(r.dir, account)
	token := must(r.api.RequestToken(r.Context(), c.Namespace, account, authenticationv1.TokenRequestSpec{}))
	r.check(r.api.WriteKubeconfig(c.State.Kubeconfig, &clientcmdapi.AuthInfo{Token: token}))
	return c
}

// remove deletes a Secret if it exists, even one that the chart's admission policy protects.
func (r *release) remove(namespace, name string) {
	const allow = `{"metadata": {"annotations": {"chancery.dev/allow-deletion": "true"}}}`
	secrets := r.api.Client.CoreV1().Secrets(namespace)
	_, _ = secrets.Patch(r.Context(), name, types.MergePatchType, []byte(allow), metav1.PatchOptions{})
	_ = secrets.Delete(r.Context(), name, metav1.DeleteOptions{})
}

func (r *release) loseState() { r.remove(r.c.State.Namespace, kubestore.DefaultName) }

func (r *release) put(name, field string, data []byte) {
	r.remove(r.c.Namespace, name)
	must(r.api.Client.CoreV1().Secrets(r.c.Namespace).Create(r.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string][]byte{field: data},
	}, metav1.CreateOptions{}))
}

func (r *release) prepare(restoreFrom string) error {
	c := r.as("chancery-prepare")
	c.RestoreFrom = restoreFrom
	return Prepare(r.Context(), c, r.Output())
}

func (r *release) restore(backup []byte) error {
	r.put(names.RestoreSecret, backupField, backup)
	return r.prepare(names.RestoreSecret)
}

// backUp keeps two backups, and returns the latest.
func (r *release) backUp() ([]byte, error) {
	r.backups++
	at := time.Date(2030, 1, r.backups, 0, 0, 0, 0, time.UTC)
	err := Backup(r.Context(), r.as("chancery-backup"), r.sealer, 2, at, r.Output())
	latest := must(r.api.Client.CoreV1().Secrets(r.c.BackupNamespace).Get(r.Context(), names.LatestBackup,
		metav1.GetOptions{}))
	return latest.Data[backupField], err
}

func (r *release) settings(name string) *server.Settings {
	volume := filepath.Join(r.dir, name)
	r.check(os.MkdirAll(volume, 0o700))
	file := filepath.Join(volume, "server.yaml")
	r.check(os.WriteFile(file, fmt.Appendf(nil, `
trustDomain: cluster.local
state: {kubernetes: {namespace: %s, kubeconfig: %q}, sealingKey: ../state.key, dir: ., replica: %s}
auditLog: audit.jsonl
issuanceLog: log
`, r.c.State.Namespace, r.api.AdminKubeconfig, name), 0o600))
	return must(server.Load(file, nil))
}

// start runs a server's init container, and then what the server does with its volume and the document as it starts.
func (r *release) start(name string) {
	r.Helper()
	s := r.settings(name)
	r.check(Init(r.Context(), s, nil, io.Discard))
	st := must(s.Storage.OpenState(r.Context()))
	defer st.Store.Close()
	must(server.FirstIssuanceLog(s.IssuanceLog, authority.Config{Domain: s.Storage.Domain(), Replica: name}, st.Document))
	audit := must(s.Storage.OpenAuditLog())
	log, listed, err := server.OpenIssuanceLog(s.IssuanceLog, audit, slog.New(slog.DiscardHandler))
	r.check(err)
	defer log.Close()
	defer audit.Close()
	_, err = replica.Open(r.Context(), replica.Config{
		Name: name, Domain: s.Storage.Domain(), Store: st.Store, Sealer: st.Sealer, MarkFile: s.Storage.Store().MarkFile(), Issuance: listed,
	})
	r.check(err)
}

func (r *release) document() *document.Document {
	st := must(r.settings("reader").Storage.OpenState(r.Context()))
	defer st.Store.Close()
	return st.Document
}

func (r *release) revoke(serial string) {
	st := must(r.settings("reader").Storage.OpenState(r.Context()))
	defer st.Store.Close()
	r.check(replica.Change(r.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		_, err := next.Revoke(r.c.Domain, document.Revocation{
			Predicate: document.Predicate{Serial: serial}, Time: time.Now(), Actor: "test",
		}, time.Now())
		return err
	}))
}

// expect checks the root, the number of revocations and the live replicas.
func (r *release) expect(root string, revocations int, replicas ...string) {
	r.Helper()
	doc := r.document()
	var live []string
	for _, l := range doc.Live() {
		live = append(live, l.Replica)
	}
	if got := must(doc.Active(r.c.Domain, document.KindRoot)).ID; got != root || !slices.Equal(live, replicas) ||
		len(doc.Revocations(r.c.Domain)) != revocations {
		r.Fatalf("root %s, %d revocations, replicas %q; want %s, %d, %q",
			got, len(doc.Revocations(r.c.Domain)), live, root, revocations, replicas)
	}
}

// sealLatestElsewhere replaces the latest backup with an export of doc under an unknown sealing key.
func (r *release) sealLatestElsewhere(doc *document.Document) []byte {
	other := must(keys.ParseSealer(keys.NewSealingKey(), ""))
	export, _, err := document.MakeExport(must(doc.Encode(other)), doc.Version, other, "test",
		document.ExportFromStore, time.Now())
	r.check(err)
	return r.setLatest(must(backup.Compress(export)))
}

func (r *release) setLatest(packed []byte) []byte {
	must(r.api.Client.CoreV1().Secrets(r.c.BackupNamespace).Update(r.Context(),
		backupSecret(names.LatestBackup, "latest", packed), metav1.UpdateOptions{}))
	return packed
}

func TestBackupAndRestore(t *testing.T) {
	process.SkipShort(t)
	t.Parallel()
	api := apiserver.Start(t, "")
	key := keys.NewSealingKey()
	r := newRelease(t, api, "old", key)
	r.check(r.prepare(""))
	for _, name := range []string{"chancery-0", "chancery-1", "chancery-2"} {
		r.start(name)
	}
	root := must(r.document().Active(r.c.Domain, document.KindRoot)).ID
	first := must(r.backUp())
	r.revoke("aa")
	must(r.backUp())
	second := must(r.backUp())
	var stored []string
	for _, s := range must(api.Client.CoreV1().Secrets("old-backups").List(t.Context(), metav1.ListOptions{})).Items {
		stored = append(stored, strings.TrimPrefix(s.Name, names.BackupPrefix))
	}
	if want := []string{"20300102-000000", "20300103-000000", "latest"}; !slices.Equal(stored, want) {
		t.Errorf("the backups are %q, want %q", stored, want)
	}

	t.Log("a backup shows that there was a CA, and no other CA replaces it")
	r.loseState()
	r.fails(r.prepare(""), "shows that there was one")
	r.check(must(connect(r.c.State)).createState(t.Context()))
	r.check(os.Rename(filepath.Join(r.dir, "chancery-0"), filepath.Join(r.dir, "saved")))
	r.start("chancery-0")
	latest, err := r.backUp()
	if r.fails(err, "rolled back or replaced"); !bytes.Equal(latest, second) {
		t.Error("the refused backup replaced the latest")
	}
	r.fails(r.restore(second), "is not the one in the backup")

	t.Log("that also holds without the latest backup's sealing key")
	_, former, err := backup.OpenExport(second, r.sealer)
	r.check(err)
	newer := r.document()
	former.Version = newer.Version
	newer.Version++
	for _, doc := range []*document.Document{former, newer} {
		want := r.sealLatestElsewhere(doc)
		latest, err := r.backUp()
		if r.fails(err, "rolled back or replaced"); !bytes.Equal(latest, want) {
			t.Error("the refused backup replaced the latest")
		}
	}

	t.Log("backups continue after a rotation of the sealing key, and after a damaged one")
	r.sealLatestElsewhere(r.document())
	must(r.backUp())
	r.setLatest(second[:len(second)/2])
	must(r.backUp())
	r.setLatest(second)

	t.Log("volumes survive, and have seen a later restore than the backup knows")
	r.loseState()
	r.check(os.RemoveAll(filepath.Join(r.dir, "chancery-0")))
	r.check(os.Rename(filepath.Join(r.dir, "saved"), filepath.Join(r.dir, "chancery-0")))
	r.check(replica.WriteHighWaterMark(r.settings("chancery-0").Storage.Store().MarkFile(), r.c.Domain, r.sealer,
		replica.Mark{Version: backup.VersionAt(time.Now().Add(-time.Minute)) + 1<<32 + 9, Hash: "00"}))
	r.check(r.restore(second))
	r.start("chancery-0")
	r.start("chancery-1")
	r.expect(root, 1, "chancery-0", "chancery-1")
	if n := len(r.document().Logs); n != 3 {
		t.Errorf("%d logs are listed; servers that kept theirs must not get new ones", n)
	}

	t.Log("a fresh cluster refuses bad input")
	r = newRelease(t, api, "new", key)
	r.fails(r.prepare(names.RestoreSecret), "which does not exist")
	r.fails(r.restore(first[:len(first)/2]), "it is damaged")
	r.fails(r.prepare(""), "shows that there was one")
	r.remove("new", names.KeySecret)
	r.fails(r.restore(first), "needs the sealing key")
	r.put(names.KeySecret, keyField, []byte(keys.NewSealingKey()))
	r.fails(r.restore(first), "it was created with sealing key ID")
	r.put(names.KeySecret, keyField, []byte(key))
	other := r.as("chancery-prepare")
	other.Domain = must(trust.ParseDomain("other.test"))
	other.RestoreFrom = names.RestoreSecret
	r.fails(Prepare(t.Context(), other, io.Discard), "the backup is for trust domain cluster.local")
	left := must(api.Client.CoreV1().Secrets("new-state").List(t.Context(), metav1.ListOptions{}))
	if len(left.Items) > 0 {
		t.Fatalf("a refused restore created %s", left.Items[0].Name)
	}
	r.fails(Init(t.Context(), r.settings(names.FirstServer), nil, io.Discard), "holds no CA")

	t.Log("and restores with fewer servers")
	r.check(r.restore(first))
	r.start("chancery-0")
	r.start("chancery-0")
	r.expect(root, 0, "chancery-0")
	if log := must(os.ReadFile(r.settings("chancery-0").AuditLog)); bytes.Count(log, []byte(restoreActor)) != 1 {
		t.Errorf("the audit log must record the restore once:\n%s", log)
	}

	t.Log("the value stays set")
	r.revoke("bb")
	r.revoke("cc")
	version := r.document().Version
	r.check(r.prepare(names.RestoreSecret))
	r.remove("new", names.RestoreSecret)
	r.check(r.prepare(names.RestoreSecret))
	if got := r.document().Version; got != version {
		t.Errorf("an upgrade changed version %d to %d", version, got)
	}

	t.Log("the state survives, and the volumes are lost")
	r.check(os.RemoveAll(filepath.Join(r.dir, "chancery-0")))
	r.check(r.restore(first))
	r.start("chancery-0")
	r.expect(root, 2, "chancery-0")

	t.Log("a used Secret is not restored again")
	r.loseState()
	r.fails(r.prepare(names.RestoreSecret), "was already restored")

	r.check(r.restore(first))
	r.laterBackups(first)

	t.Log("a state with many machines")
	r.loseState()
	r.remove(r.c.BackupNamespace, names.LatestBackup)
	r.check(r.restore(first))
	r.largeState()
}
