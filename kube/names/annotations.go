package names

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// The annotations.
const (
	ProbeAnnotation        = "chancery.dev/probe"
	KeysInMemoryAnnotation = "chancery.dev/keys-in-memory"
	RenewsAnnotation       = "chancery.dev/renews"
	keyTypeAnnotation      = "chancery.dev/key-type"
	ttlAnnotation          = "chancery.dev/svid-ttl"
)

// maxValue is longer than any valid key type or lifetime.
const maxValue = 40

// AnnotationChecks has the check of each annotation's value.
var AnnotationChecks = map[string]func(value string) error{
	ProbeAnnotation:        func(v string) error { _, err := tlsprobe.ParseAll(v); return err },
	KeysInMemoryAnnotation: checkBool,
	RenewsAnnotation:       checkBool,
	reload.Annotation:      func(v string) error { _, err := reload.Parse(strings.TrimSpace(v)); return err },
	keyTypeAnnotation: func(v string) error {
		if !slices.Contains([]string{"p256", "p384", "rsa"}, v) {
			return errors.New("the pod gets no SVID; use p256, p384 or rsa")
		}
		return nil
	},
	ttlAnnotation: func(v string) error {
		if _, _, err := (PodAnnotations{TTL: v}).Parse(); err != nil {
			return errors.New("the pod gets no SVID; write a lifetime such as 30m or 12h")
		}
		return nil
	},
}

func checkBool(v string) error {
	if _, err := strconv.ParseBool(v); err != nil {
		return errors.New("use true or false")
	}
	return nil
}

// RenewsOnDemand reports whether a pod says that its Istio sidecar does not renew. A sidecar that has no use for mutual
// TLS gets one certificate at its start, and a CA cannot tell that from a sidecar that fails.
func RenewsOnDemand(annotations map[string]string) bool {
	renews, err := strconv.ParseBool(annotations[RenewsAnnotation])
	return err == nil && !renews
}

// PodAnnotations holds the unparsed annotations with which a pod chooses its key type and its SVIDs' lifetime. The zero
// value chooses nothing.
type PodAnnotations struct{ KeyType, TTL string }

// AnnotationsOf copies the values from a pod's annotations. It cuts them short if they are too long to be valid.
func AnnotationsOf(all map[string]string) PodAnnotations {
	value := func(key string) string { return strings.Clone(text.Clip(all[key], maxValue)) }
	return PodAnnotations{value(keyTypeAnnotation), value(ttlAnnotation)}
}

// Parse returns the choices, or zero values for those that the pod has not made. The caller checks the key type.
func (a PodAnnotations) Parse() (keyType string, ttl time.Duration, err error) {
	if a.TTL == "" {
		return a.KeyType, 0, nil
	}
	if ttl, err = text.ParseDuration(a.TTL); err != nil || ttl <= 0 || len(a.TTL) >= maxValue {
		return "", 0, fmt.Errorf("the annotation %s is %q; write a lifetime such as 30m or 12h", ttlAnnotation, a.TTL)
	}
	return a.KeyType, ttl, nil
}
