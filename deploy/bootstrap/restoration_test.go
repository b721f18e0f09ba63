package bootstrap

import (
	"bytes"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/kube/names"
)

func (r *release) enroll(name string) {
	st := must(r.settings("reader").Storage.OpenState(r.Context()))
	defer st.Store.Close()
	r.check(replica.Change(r.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		put(&next.Machines, name, &document.Machine{UID: name, Enrolled: time.Now().Add(time.Hour)})
		return nil
	}))
}

// edit changes the Secret with the backup to restore in place, and runs the hook.
func (r *release) edit(backup []byte, change func(annotations map[string]string)) error {
	secrets := r.api.Client.CoreV1().Secrets(r.c.Namespace)
	s := must(secrets.Get(r.Context(), names.RestoreSecret, metav1.GetOptions{}))
	s.Data[backupField] = backup
	metav1.SetMetaDataAnnotation(&s.ObjectMeta, "edited", "true")
	change(s.Annotations)
	must(secrets.Update(r.Context(), s, metav1.UpdateOptions{}))
	return r.prepare(names.RestoreSecret)
}

// expectRestore checks the number of machines, and the report of the last restore.
func (r *release) expectRestore(machines int, wants ...string) {
	r.Helper()
	report := must(r.api.Client.CoreV1().Secrets(r.c.Namespace).Get(r.Context(), names.RestoreSecret,
		metav1.GetOptions{})).Annotations[restoreReport]
	for _, want := range wants {
		if !strings.Contains(report, want) {
			r.Errorf("the report lacks %q:\n%s", want, report)
		}
	}
	if d := r.document(); len(d.Machines) != machines || len(d.Revocations(r.c.Domain)) != 1 {
		r.Fatalf("machines %v, want %d; revocations %v, want 1", d.Machines, machines, d.Revocations(r.c.Domain))
	}
}

// laterBackups checks restores of two backups in both orders. r has just restored monday, and has no backups.
func (r *release) laterBackups(monday []byte) {
	choose := func(choice string) func(map[string]string) {
		return func(annotations map[string]string) { annotations[existingState] = choice }
	}
	r.revoke("dd")
	r.enroll("vm")
	tuesday := must(r.backUp())

	r.Log("a backup whose name is taken does not bring back an earlier one")
	r.enroll("vm2")
	r.backups--
	_, err := r.backUp()
	r.fails(err, "another backup is already in Secret")

	r.Log("an earlier backup needs a decision")
	r.fails(r.restore(monday), "lost: the enrollment of machine vm2")
	r.fails(r.edit(monday, choose("yes")), "it must be keep or replace")
	r.check(r.edit(monday, choose(keepState)))
	r.expectRestore(2, "Keeping the existing CA")
	r.fails(r.restore(monday), existingState+"=replace")
	r.check(r.edit(monday, choose(replaceState)))
	r.expectRestore(0, "kept: the revocation of serial dd", "lost: the enrollment of machine vm2", "a later backup")

	r.Log("an empty namespace gets the revocations of the later backup, and does not replace it")
	r.loseState()
	r.check(r.restore(monday))
	r.expectRestore(0, "kept: the revocation of serial dd", "a later backup", "lost: the enrollment of machine vm")
	latest, err := r.backUp()
	if r.fails(err, "does not descend from that backup"); !bytes.Equal(latest, tuesday) {
		r.Error("the refused backup replaced the latest")
	}

	r.Log("a Secret that an earlier release marked as restored is checked")
	unhashed := func(annotations map[string]string) { delete(annotations, usedData) }
	r.check(r.edit(monday, unhashed))
	r.fails(r.edit(tuesday, unhashed), "does not descend from the backup")

	r.Log("the later backup is restored, also from a Secret that was used for the earlier one")
	r.check(r.restore(monday))
	r.check(r.edit(tuesday, func(map[string]string) {}))
	r.expectRestore(1, "Restored the CA")
	version := r.document().Version
	if r.check(r.prepare(names.RestoreSecret)); r.document().Version != version {
		r.Error("an upgrade repeated the restore")
	}
	must(r.backUp())
}
