package ca

import (
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/ca/audit"
)

// Batch prepares several certificates with one sync of the audit log. The zero value is empty.
type Batch struct{ drafts []*Draft }

// Add validates a request, and builds and lints its certificate. The errors are those of Issuer.Prepare. All issuers of
// a batch must have the same log.
func (b *Batch) Add(i *Issuer, p *Profile, r Request) error {
	if len(b.drafts) > 0 && b.drafts[0].issuer.log != i.log {
		return errors.New("the issuers of a batch have different audit logs")
	}
	d, err := i.draft(p, &r)
	if err == nil {
		b.drafts = append(b.drafts, d)
	}
	return err
}

// Prepare durably writes all intents to the audit log. It returns a token for each successful Add, in order, or none.
func (b *Batch) Prepare() ([]*Token, error) {
	if len(b.drafts) == 0 {
		return nil, nil
	}
	intents := make([]audit.Record, len(b.drafts))
	for n, d := range b.drafts {
		if err := d.use(); err != nil {
			return nil, err
		}
		intents[n] = d.intent
	}
	if err := b.drafts[0].issuer.log.AppendAll(intents); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	tokens := make([]*Token, len(b.drafts))
	for n, d := range b.drafts {
		tokens[n] = d.token()
	}
	return tokens, nil
}

// Abandon uses up a token without signing, and logs that its certificate does not exist. reason is a stable code. If
// that record is lost, readers count the certificate as issued, which is safe.
func (t *Token) Abandon(reason, detail string) {
	if !t.used.Swap(true) {
		_ = t.issuer.log.AppendAsync(audit.Record{
			Event: audit.Failed, Serial: t.intent.Serial, SPIFFEID: t.intent.SPIFFEID, Reason: reason, Detail: detail,
		})
	}
}

// SignsInProcess reports whether the key is in this process's memory, as opposed to a KMS or an HSM.
func (i *Issuer) SignsInProcess() bool { return inProcess(i.key) }

// AddDraft adds a certificate that Issuer.Draft has built. Its issuer must have the same log as the batch's others.
func (b *Batch) AddDraft(d *Draft) error {
	if len(b.drafts) > 0 && b.drafts[0].issuer.log != d.issuer.log {
		return errors.New("the issuers of a batch have different audit logs")
	}
	b.drafts = append(b.drafts, d)
	return nil
}
