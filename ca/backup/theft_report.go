package backup

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// TheftReport says what a recovery has done, and what is left to the admin.
type TheftReport struct {
	Pin   string    `json:"pin"` // of the new bundle key; empty in a dry run without a ticket
	Since time.Time `json:"since"`
	// Changed lists the changes since the theft that could grant trust.
	Changed []string `json:"changed"`
	// OldPins must be replaced. Clients with those in StrandedPins do not find the new key by themselves.
	OldPins      []string `json:"oldPins"`
	StrandedPins []string `json:"strandedPins"`
	Secrets      []string `json:"secrets"` // see ExternalSecrets
	// Finish is the command that replaces the tainted root and issuer. With AtParent, it runs at the parent CA.
	Finish   string `json:"finish"`
	AtParent bool   `json:"atParent"`
	Caution  string `json:"caution"` // what to know before running Finish
	// RecoveryKey is the pin of the recovery key that the CA has now, if any.
	RecoveryKey string `json:"recoveryKey,omitempty"`

	serverFlags string // Lines appends them to Finish
}

// report describes the recovery that turned stolen into next.
func (t *Theft) report(stolen, next *document.Document) *TheftReport {
	before := stolen.Of(t.Domain)
	s := next.Of(t.Domain)
	r := &TheftReport{
		Pin: s.BundleKey.Pin(), Since: t.Since, Changed: t.changedSince(stolen),
		OldPins: before.History().Pins(), StrandedPins: []string{}, Secrets: append([]string{}, t.Secrets...),
	}
	if pin := before.BundleKey.Pin(); pin != "" {
		r.OldPins = collect.AppendNew(r.OldPins, pin)
	}
	for _, pin := range r.OldPins {
		if !s.Leads(pin) {
			r.StrandedPins = append(r.StrandedPins, pin)
		}
	}
	if key := s.History().Last().Recovery; len(key) > 0 {
		r.RecoveryKey = endorsement.PinOf(key)
	}
	finish := advice.CA{Setup: t.Setup, State: s}.ReplaceStolen()
	r.Finish = finish.Command
	r.AtParent = finish.AtParent
	r.Caution = finish.Caution
	if !r.AtParent {
		r.serverFlags = t.ServerFlags
	}
	return r
}

// Resumed returns the lines of the report for a state that an interrupted attempt has recovered.
func (t *Theft) Resumed(recovered *document.Document) []string {
	r := t.report(recovered, recovered)
	r.OldPins = []string{"every earlier pin"}
	r.StrandedPins = nil
	if len(recovered.Of(t.Domain).KeyHistory) == 0 {
		r.StrandedPins = r.OldPins
	}
	return append([]string{"An interrupted attempt had already replaced the state."}, r.Lines()...)
}

// Lines returns the report for people.
func (r *TheftReport) Lines() []string {
	lines := []string{
		"Replaced: the sealing key, the bundle key, the JWT keys and every issuance log. The new CA pin is " +
			cmp.Or(r.Pin, "not chosen yet") + ".",
		"Ended: all admin certificates and unused join tokens. Tainted: the keys of the root and the issuer.",
		"", "Changed since " + text.Time(r.Since) + "; undo what you do not recognize:",
	}
	list := func(items []string) {
		for _, item := range items {
			lines = append(lines, "  "+process.Printable(item))
		}
		if len(items) == 0 {
			lines = append(lines, "  none")
		}
	}
	list(r.Changed)
	lines = append(lines, "This list lacks deletions, fleet settings and earlier keys. A thief who could write",
		"the store can falsify it.",
		"", "Replace these pins in configs and join tokens. A client that has only such a pin trusts the thief:")
	var pins []string
	for _, pin := range r.OldPins {
		effect := "until it has reached this CA"
		if slices.Contains(r.StrandedPins, pin) {
			effect = "and rejects this CA until it gets the new pin"
		}
		pins = append(pins, pin+"  "+effect)
	}
	list(pins)
	if r.RecoveryKey == "" {
		lines = append(lines, "No client finds the new key by itself, except the chart's agents. Give each the new pin, as",
			"docs/security/stolen-server.md#the-bundle-key describes. "+
				"Then create a recovery key, because this CA has none now.")
	}
	lines = append(lines, "", "The thief also has the secrets of these settings, which you must revoke and replace:")
	list(r.Secrets)
	lines = append(lines, "", r.Caution)
	where := "Once the servers run, `chancery status` shows each next step. This one ends the stolen keys:"
	if r.AtParent {
		where = "Start the servers; `chancery status` then shows each next step. This one is for the parent:"
	}
	return append(lines, where, "  "+r.Finish+r.serverFlags)
}

// secretSettings are the names, or the last two names, of the settings that lead to a secret.
var secretSettings = []string{
	"passwordFile", "passphraseFile", "tokenFile", "joinTokenFile", "secretIdFile", "authKeyFile", "clientKey", "kubeconfig",
	"key", "pkcs11", "kms", "cacerts", "tls", "postgres.url",
}

// ExternalSecrets returns the settings of a server's config that lead to a secret which the CA did not make. Each is a
// path of JSON names, such as "a.b[0].tokenFile".
func ExternalSecrets(config any) (names []string) {
	var tree any
	data, _ := json.Marshal(config) // it was decoded from JSON
	_ = json.Unmarshal(data, &tree)
	var walk func(path string, v any)
	walk = func(path string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for _, name := range slices.Sorted(maps.Keys(v)) {
				walk(path+"."+name, v[name])
			}
		case []any:
			for i, item := range v {
				walk(fmt.Sprintf("%s[%d]", path, i), item)
			}
		case string:
			isSecret := slices.ContainsFunc(secretSettings, func(end string) bool { return strings.HasSuffix(path, "."+end) })
			// The "key" of a label selector's matchExpressions is no secret.
			if v != "" && isSecret && !strings.Contains(path, "matchExpressions") {
				names = append(names, path[1:])
			}
		}
	}
	walk("", tree)
	return names
}
