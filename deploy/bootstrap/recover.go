package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file recovers a CA after the theft of a server. The admin describes the theft in a Secret, and names that in the
// Helm value recoverFrom. The recovery rewrites the state, and seals it with a new sealing key.

const (
	// recoveredFrom is the annotation of the state that names the Secret of the last recovery. Each name is used once,
	// so the value may stay set, and another name restarts the servers.
	recoveredFrom = "chancery.dev/recovered-from"
	// recoveryReport is the annotation of that Secret that holds the recovery's output. It shows that the recovery has
	// run.
	recoveryReport = "chancery.dev/recovery-report"
	// nextKeyField holds the new sealing key until the state is sealed with it.
	nextKeyField = "next.key"
	recoverActor = "Helm value recoverFrom"
)

// recoverTheft is the part of Prepare for Config.RecoverFrom. key is the Secret of the sealing key, which it updates.
// Servers may be running. They cannot read the new state, and stay on the old one until the upgrade restarts them.
//
// The new key is stored first, in a field of its own, and takes the old one's place last. So another attempt can finish
// after any interruption.
//
// past is true if there is nothing to recover: a lost CA is about to be restored with saved Helm values, and those
// still name a recovery that took place before the backup.
func (k *cluster) recoverTheft(ctx context.Context, c Config, key *corev1.Secret, out io.Writer) (past bool, _ error) {
	source := new(corev1.Secret)
	state := new(corev1.Secret)
	name := fmt.Sprintf("Secret %s/%s", c.Namespace, c.RecoverFrom)
	found, err := k.get(ctx, "secrets", c.Namespace, c.RecoverFrom, source)
	if err != nil {
		return false, err
	}
	if _, err := k.get(ctx, "secrets", k.config.Namespace, k.config.Name, state); err != nil {
		return false, err
	}
	asked := found && source.Annotations[recoveryReport] == "" // the Secret describes a recovery that has not run
	switch used := state.Annotations[recoveredFrom] == c.RecoverFrom; {
	case used && asked:
		return false, fmt.Errorf("the name of %s was used for an earlier recovery; for another theft, choose a new name", name)
	case used: // this recovery is complete
		return false, nil
	case len(state.Data) == 0 && c.RestoreFrom != "" && !asked:
		return true, nil
	case len(state.Data) == 0 || len(key.Data[keyField]) == 0:
		return false, errors.New("recoverFrom needs the CA's state and sealing key; first upgrade with restoreFrom alone")
	case !found:
		return false, fmt.Errorf("recoverFrom names %s, which does not exist (docs/security/stolen-server.md)", name)
	}
	st, err := kubestore.Create(ctx, k.config, nil)
	if err != nil {
		return false, err
	}
	defer st.Close()
	if asked {
		t, err := theftOf(c, source)
		if err != nil {
			return false, fmt.Errorf("%s: %w", name, err)
		}
		if err := k.replaceState(ctx, c, st, key, t, out); err != nil {
			return false, err
		}
	}
	if err := k.promoteKey(ctx, c, st, key); err != nil {
		return false, err
	}
	return false, k.markRecovered(ctx, c)
}

// markRecovered records in the state's Secret that the recovery named by c.RecoverFrom is complete.
func (k *cluster) markRecovered(ctx context.Context, c Config) error {
	return k.annotate(ctx, k.config.Namespace, k.config.Name, map[string]any{recoveredFrom: c.RecoverFrom})
}

// setKeys sets fields of the sealing key's Secret. A nil value removes its field.
func (k *cluster) setKeys(ctx context.Context, c Config, fields map[string]any) error {
	return k.patch(ctx, c.Namespace, names.KeySecret, map[string]any{"data": fields})
}

// theftOf reads the description of a theft from the admin's Secret, whose keys are since and, optionally, ticket and
// force.
func theftOf(c Config, source *corev1.Secret) (t backup.Theft, err error) {
	values := map[string]string{}
	for field, data := range source.Data {
		if field != "since" && field != "ticket" && field != "force" {
			return t, fmt.Errorf("it has the key %.40q; expected since, and optionally ticket and force", field)
		}
		if values[field], err = infile.Text(data); err != nil {
			return t, fmt.Errorf("its key %s: %w", field, err)
		}
	}
	value := func(field string) string { return strings.TrimSpace(values[field]) }
	if value("since") == "" {
		return t, errors.New("it lacks the key since: the earliest time at which the server may have been stolen")
	}
	now := time.Now().UTC().Truncate(time.Second)
	t = backup.Theft{
		Domain: c.Domain, Force: value("force") == "true", By: document.Import{Time: now, Actor: recoverActor, Exported: now},
	}
	if c.Sources != nil {
		t.Setup = c.Sources.AdviceSetup()
		t.Secrets = c.Sources.ExternalSecrets()
	}
	t.Secrets = append(t.Secrets,
		"any Secret that remoteClusters, server.env, server.envFrom or server.extraVolumes names")
	t.Since, err = text.TimeOrAgo("since", value("since"), now)
	if data, has := source.Data["ticket"]; has && err == nil {
		t.Ticket, err = endorsement.ParseTicket(data)
	}
	return t, err
}

// replaceState stores the next sealing key, the recovered state and the report.
func (k *cluster) replaceState(
	ctx context.Context, c Config, st store.Store, key *corev1.Secret, t backup.Theft, out io.Writer,
) (err error) {
	if len(key.Data[nextKeyField]) == 0 {
		key.Data[nextKeyField] = []byte(keys.NewSealingKey())
		if err := k.setKeys(ctx, c, map[string]any{nextKeyField: key.Data[nextKeyField]}); err != nil {
			return err
		}
	}
	t.StolenKeys = string(key.Data[keyField])
	t.SealingKey = string(key.Data[nextKeyField])
	var lines []string
	for range 10 { // servers may be writing
		if lines, err = storeRecovered(ctx, st, t); !errors.Is(err, store.ErrConflict) {
			break
		}
	}
	if err != nil {
		return err
	}
	report := fmt.Sprintf("Recovered. Back up the new sealing key in Secret %s/%s.\n%s\n",
		c.Namespace, names.KeySecret, strings.Join(lines, "\n"))
	fmt.Fprint(out, report)
	return k.patch(ctx, c.Namespace, c.RecoverFrom, map[string]any{
		"metadata": map[string]any{"annotations": map[string]any{recoveryReport: text.Shorten(report, maxReport)}},
		"data":     map[string]any{"ticket": nil}, // it holds the new bundle key
	})
}

// promoteKey makes the next sealing key, if there is one, the only one. It must open the state.
func (k *cluster) promoteKey(ctx context.Context, c Config, st store.Store, key *corev1.Secret) error {
	next := key.Data[nextKeyField]
	if len(next) == 0 {
		return nil
	}
	sealer, err := keys.ParseSealer(string(next), nextKeyField)
	if err == nil {
		_, err = rows.Load(ctx, st, sealer)
	}
	if err != nil {
		return fmt.Errorf("%s of Secret %s/%s does not open the state; if a failed recovery has left it, remove it: %w",
			nextKeyField, c.Namespace, names.KeySecret, err)
	}
	key.Data[keyField] = next
	return k.setKeys(ctx, c, map[string]any{keyField: next, nextKeyField: nil})
}

// storeRecovered replaces the state with the recovered one, sealed with the new key, and returns the lines of the
// report. If the new key already opens the state, an interrupted attempt has done that, and nothing is written.
func storeRecovered(ctx context.Context, st store.Store, t backup.Theft) (report []string, _ error) {
	stolen, err := keys.ParseSealer(t.StolenKeys, keyField)
	if err != nil {
		return nil, err
	}
	sealer, err := keys.ParseSealer(t.SealingKey, nextKeyField)
	if err != nil {
		return nil, err
	}
	stored, err := rows.Load(ctx, st, sealer)
	resumed := err == nil
	if !resumed {
		stored, err = rows.Load(ctx, st, stolen)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the existing CA: %w; first restore a backup from before the theft", err)
	}
	inline, err := stored.Inline()
	if err != nil {
		return nil, err
	}
	if resumed {
		return t.Resumed(inline), nil
	}
	next, r, err := backup.Recover(inline, backup.VersionAt(t.By.Time), t)
	if err == nil {
		next, err = rows.Stage(ctx, st, next, stored.Document)
	}
	if err != nil {
		return nil, err
	}
	data, err := next.Encode(sealer)
	if err != nil {
		return nil, err
	}
	return r.Lines(), st.Replace(ctx, stored.Document.Version, next.Version, data)
}
