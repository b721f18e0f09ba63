package bootstrap

import (
	"crypto/rand"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube/names"
)

// largeState checks the backup and the restore of a state with rows, which exceeds one Secret. r has a CA.
func (r *release) largeState() {
	ctx := r.Context()
	secrets := r.api.Client.CoreV1().Secrets(r.c.BackupNamespace)
	const machines = 30
	st := must(r.settings("reader").Storage.OpenState(ctx))
	defer st.Store.Close()
	table := must(rows.Open(ctx, rows.Config{
		Replica: must(replica.Open(ctx,
			replica.Config{Name: "writer", Domain: r.c.Domain, Store: st.Store, Sealer: st.Sealer})),
		Store: st.Store,
	}))
	for batch := range slices.Chunk(make([]document.Machine, machines), 10) {
		r.check(table.Change(ctx, func(tx *rows.Tx) error {
			for _, m := range batch {
				m.Key = make([]byte, 35<<10)
				rand.Read(m.Key)
				rows.Machines.Put(tx, rand.Text(), &m)
			}
			return nil
		}))
		r.check(table.Flush(ctx))
	}
	for range 3 {
		must(r.backUp())
	}
	parts := partsOf(must(secrets.Get(ctx, names.LatestBackup, metav1.GetOptions{})))
	if n := len(must(secrets.List(ctx, metav1.ListOptions{})).Items); len(parts) != 1 || n != 5 {
		r.Fatalf("the latest backup continues in %q, and two backups take %d Secrets", parts, n)
	}
	data := func(name string) []byte { return must(secrets.Get(ctx, name, metav1.GetOptions{})).Data[backupField] }
	r.fails(r.restore(data(names.LatestBackup)), "damaged")
	r.put(partName(names.RestoreSecret, 1), "part", data(parts[0]))

	for _, lose := range []func(){
		func() { r.remove(r.c.State.Namespace, kubestore.DefaultName+"-rows-0") },
		func() {},
		r.loseState,
	} {
		lose()
		r.check(r.restore(data(names.LatestBackup)))
		restored := must(rows.Load(ctx, st.Store, st.Sealer))
		if got := fmt.Sprint(len(restored.Rows), restored.Document.Format); got != fmt.Sprint(machines, document.NewestFormat) {
			r.Fatalf("machines and format after the restore: %s", got)
		}
	}
}
