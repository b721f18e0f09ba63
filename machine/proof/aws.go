package proof

import (
	"cmp"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/smallstep/pkcs7"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

const (
	defaultInstanceAge = time.Hour
	// maxInstanceIdentity bounds a signed document. Real ones have under 2 KiB.
	maxInstanceIdentity = 8 << 10
)

var (
	awsAccount = regexp.MustCompile(`^[0-9]{12}$`)
	awsRegion  = regexp.MustCompile(`^[a-z]+(-[a-z]+)+-[0-9]+$`)
	// instanceClaims are the fields of an instance identity document that checks and templates may read.
	instanceClaims = []string{
		"accountId", "region", "availabilityZone", "instanceId", "instanceType", "imageId", "architecture", "privateIp",
	}
)

// AWSConfig admits EC2 instances by their instance identity documents.
type AWSConfig struct {
	// Certificates is a PEM file with AWS's RSA-2048 certificates of the regions, read for each enrollment. Required.
	Certificates string `json:"certificates"`
	// Accounts lists the accepted account IDs, in quotes. Required.
	Accounts Patterns `json:"accounts"`
	// Regions lists the accepted regions. Default: any whose certificate is in the file.
	Regions Patterns `json:"regions,omitempty"`
	// MaxAge is how long after its start an instance may enroll, and so how long a copy of its document is useful.
	// Default: 1h.
	MaxAge string `json:"maxAge,omitempty"`
	// Claims maps a field of the document to its accepted values, in which * matches any text. All must match. The
	// fields are accountId, region, availabilityZone, instanceId, instanceType, imageId, architecture and privateIp.
	Claims map[string]Patterns `json:"claims,omitempty"`
	// ID is the template for the path of the machine's SPIFFE ID, such as /aws/{accountId}/{instanceId}. Default:
	// /machine/ and the machine's name.
	ID string `json:"id,omitempty"`
	// Name is the template for the machine's name. Default: {instanceId}.
	Name string `json:"name,omitempty"`
}

// Paths returns the fields that name files.
func (c *AWSConfig) Paths() []*string {
	return []*string{&c.Certificates}
}

// AWS verifies instance identity documents. It is safe for concurrent use.
type AWS struct {
	config AWSConfig
	maxAge time.Duration
	rules  rules
}

// NewAWS validates the configuration. It reads no file; see CheckFiles.
func NewAWS(c AWSConfig) (a *AWS, err error) {
	switch {
	case c.Certificates == "":
		return nil, errors.New("certificates is missing")
	case len(c.Accounts) == 0:
		return nil, errors.New("accounts is missing, so any customer of AWS could enroll")
	}
	for _, account := range c.Accounts {
		if !awsAccount.MatchString(account) {
			return nil, fmt.Errorf("accounts: %.40q is not an account ID; write its 12 digits in quotes", account)
		}
	}
	for _, region := range c.Regions {
		if !awsRegion.MatchString(region) {
			return nil, fmt.Errorf("regions: %.40q is not a region, such as eu-west-1", region)
		}
	}
	a = &AWS{config: c, maxAge: defaultInstanceAge}
	if c.MaxAge != "" {
		a.maxAge, err = text.ParseDuration(c.MaxAge)
		if err != nil || a.maxAge <= 0 {
			return nil, fmt.Errorf("maxAge: %.40q is not a positive duration, such as 1h or 30d", c.MaxAge)
		}
	}
	c.Name = cmp.Or(c.Name, "{instanceId}")
	a.rules, err = newRules(c.Claims, c.ID, c.Name)
	if err != nil {
		return nil, err
	}
	return a, a.rules.checkClaims("an instance", instanceClaims)
}

// MaxAge returns how long after its start an instance may enroll.
func (a *AWS) MaxAge() time.Duration { return a.maxAge }

// CheckFiles reports whether the certificates can be read.
func (a *AWS) CheckFiles() error {
	_, err := a.load()
	return err
}

func (a *AWS) load() ([]*x509.Certificate, error) {
	certs, err := readFile(a.config.Certificates, trust.ParseCertificates)
	if err != nil {
		return nil, fmt.Errorf("certificates: %w", err)
	}
	for i, c := range certs {
		if key, ok := c.PublicKey.(*rsa.PublicKey); !ok || key.N.BitLen() < 2048 {
			return nil, fmt.Errorf("certificates: number %d of %s has no RSA key of 2048 bits; use the certificates "+
				`that AWS lists as "RSA-2048", not "RSA" or "DSA"`, i+1, a.config.Certificates)
		}
	}
	return certs, nil
}

// Verify checks a document with its RSA-2048 signature, as PKCS #7. Errors are of type *csr.Denial.
//
// The document does not change while the instance runs, so the result has no Use. The caller must refuse a subject
// that is already enrolled.
func (a *AWS) Verify(signed []byte, now time.Time) (Result, error) {
	certs, err := a.load()
	if err != nil {
		return Result{}, notReady(err)
	}
	if len(signed) > maxInstanceIdentity {
		return Result{}, refuse(ReasonInstance, "the document is larger than %d bytes", maxInstanceIdentity)
	}
	message, err := pkcs7.Parse(signed)
	if err != nil {
		return Result{}, refuse(ReasonInstance, "the document is not PKCS #7: %.200v", err)
	}
	message.Certificates = certs // never those of the sender
	if err := message.Verify(); err != nil {
		return Result{}, refuse(ReasonInstance, "the document is not signed by a key in %s: %.200v",
			a.config.Certificates, err)
	}
	var all claims
	var doc struct {
		AccountID, Region, InstanceID string
		PendingTime                   time.Time
	}
	if json.Unmarshal(message.Content, &all) != nil || json.Unmarshal(message.Content, &doc) != nil ||
		doc.InstanceID == "" || doc.Region == "" || doc.PendingTime.IsZero() {
		return Result{}, refuse(ReasonInstance, "the document is invalid, or lacks instanceId, region or pendingTime")
	}
	switch {
	case !slices.Contains(a.config.Accounts, doc.AccountID):
		return Result{}, refuse(ReasonClaim, "account %.40q is not in accounts", doc.AccountID)
	case len(a.config.Regions) > 0 && !slices.Contains(a.config.Regions, doc.Region):
		return Result{}, refuse(ReasonClaim, "region %.40q is not in regions", doc.Region)
	case now.Sub(doc.PendingTime) > a.maxAge || doc.PendingTime.Sub(now) > possessionWindow:
		return Result{}, refuse(ReasonInstanceAge, "instance %.40s started at %s, which is not within maxAge (%s)",
			doc.InstanceID, text.Time(doc.PendingTime), text.FlagValue(a.maxAge))
	}
	r, err := a.rules.apply(all)
	if err != nil {
		return Result{}, err
	}
	r.Subject = text.Clip(doc.AccountID+":"+doc.Region+":"+doc.InstanceID, 200)
	r.Credential = "started=" + text.Time(doc.PendingTime)
	return r, nil
}
