package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Report is what a CA tells the other CAs under its roots about itself. It names roots by ID, because each CA has its
// own document versions and bundle generations. Its JSON form is also its wire form.
type Report struct {
	Version      string    `json:"version,omitempty"` // of its leader's binary
	Domain       string    `json:"domain,omitempty"`  // its current trust domain
	Roots        []string  `json:"roots,omitempty"`   // in its bundle
	Signing      string    `json:"signing,omitempty"` // the root of its active issuer
	IssuerExpiry time.Time `json:"issuerExpiry,omitzero"`
	Progress     *Progress `json:"progress,omitempty"` // nil unless it is rotating its root

	// Applied is the Parent.Revision that all of the CA's live replicas use. It is 0 while Lagging names replicas that
	// do not.
	Applied uint64   `json:"applied,omitempty"`
	Lagging []string `json:"lagging,omitempty"`
	// LoadingCRLs is set while its Istio sidecars or absent agents may lack the CRL of an issuer that it has applied.
	LoadingCRLs bool `json:"loadingCRLs,omitempty"`
	// Failure is why the CA cannot follow its parent's roots, and Unenforced why its revocations may be incomplete.
	Failure    string `json:"trouble,omitempty"`
	Unenforced string `json:"unenforced,omitempty"`
	// NeedsCross is set while one of its programs may depend on the cross-certificate.
	NeedsCross bool `json:"needsCross,omitempty"`
	// FollowsKeys and Unfinished are only decoded, because stored reports may have them.
	FollowsKeys bool `json:"followsKeys,omitempty"`
	Unfinished  bool `json:"unfinished,omitempty"`
	// JWTKeys are its own keys. The parent moves them to DownstreamServer.JWT, so they are never stored here.
	JWTKeys []ReportedJWTKey `json:"jwtKeys,omitempty"`
	// Findings holds the most severe health findings of the CA's leader, and AllFindings is their total number.
	Findings    []ReportedFinding `json:"findings,omitempty"`
	AllFindings int               `json:"allFindings,omitempty"`
}

// Progress is the state of a CA's root rotation.
type Progress struct {
	ToRoot string `json:"toRoot"`
	Phase  Phase  `json:"phase"`
	// Waiting has the status lines of the CA's gates, without those that wait for other CAs. If it is empty, the phase
	// is complete.
	Waiting []string `json:"waiting,omitempty"`
	// Responding is set if it waits for something that is connected, and so may finish within seconds.
	Responding bool `json:"responding,omitempty"`
}

// ReportedFinding is a finding of package health.
type ReportedFinding struct {
	ID       string `json:"id"`
	Critical bool   `json:"critical,omitempty"`
	Subject  string `json:"subject,omitempty"`
	Problem  string `json:"problem,omitempty"`
}

// Limits on a Report. The parent's document holds one for each cluster.
const (
	maxReportedLines = 5
	maxReportedRoots = 16
	maxReportedName  = 128
	maxReportedText  = 400
)

// Bounded returns a copy whose lists and texts are short, and free of control characters.
func (r Report) Bounded() Report {
	r.Version = printable(r.Version, maxReportedName)
	r.Domain = printable(r.Domain, maxReportedText)
	r.Signing = printable(r.Signing, maxReportedName)
	r.IssuerExpiry = r.IssuerExpiry.UTC()
	if year := r.IssuerExpiry.Year(); year < 1 || year > 9999 { // it could not be encoded again
		r.IssuerExpiry = time.Time{}
	}
	r.Roots = firstLines(r.Roots, maxReportedRoots, maxReportedName)
	r.Lagging = firstLines(r.Lagging, maxReportedLines, maxReportedName)
	r.Failure = printable(r.Failure, maxReportedText)
	r.Unenforced = printable(r.Unenforced, maxReportedText)
	if p := r.Progress; p != nil {
		r.Progress = &Progress{
			ToRoot: printable(p.ToRoot, maxReportedName), Phase: Phase(printable(string(p.Phase), maxReportedName)),
			Waiting: firstLines(p.Waiting, maxReportedLines+1, maxReportedText), Responding: p.Responding,
		}
		if len(p.Waiting) > maxReportedLines+1 {
			r.Progress.Waiting[maxReportedLines] = "and more, which `chancery rotate status` lists in that cluster"
		}
	}
	r.AllFindings = max(r.AllFindings, len(r.Findings))
	r.Findings = slices.Clone(r.Findings[:min(len(r.Findings), maxReportedLines)])
	for i, f := range r.Findings {
		r.Findings[i] = ReportedFinding{
			printable(f.ID, maxReportedName), f.Critical, printable(f.Subject, maxReportedName),
			printable(f.Problem, maxReportedText),
		}
	}
	return r
}

func firstLines(all []string, lines, length int) []string {
	return collect.Map(all[:min(len(all), lines)], func(line string) string { return printable(line, length) })
}

// printable returns one line of at most length bytes.
func printable(s string, length int) string {
	s = text.ReplaceUnprintable(s, ' ')
	if len(s) > length {
		return text.Shorten(s, length-len("..."))
	}
	return s
}

func (r *Report) unshare() {
	r.Roots = slices.Clone(r.Roots)
	r.Lagging = slices.Clone(r.Lagging)
	r.Findings = slices.Clone(r.Findings)
	r.Progress = clone(r.Progress)
	r.JWTKeys = slices.Clone(r.JWTKeys)
	if r.Progress != nil {
		r.Progress.Waiting = slices.Clone(r.Progress.Waiting)
	}
}
