package selector

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Limits of a selector and of a set.
const (
	MaxLength = 512
	MaxCount  = 16
)

// Selector types.
const (
	UID    = "uid"
	User   = "user"
	GID    = "gid"
	Group  = "group"
	Unit   = "unit"
	Path   = "path"
	SHA256 = "sha256"

	ContainerOwner  = "container-owner"
	ContainerName   = "container-name"
	ContainerImage  = "container-image"
	ContainerLabel  = "container-label"
	ContainerDigest = "container-digest"
)

// types is ordered by the cost of attestation.
var types = []string{
	UID, User, GID, Group, Unit, Path, SHA256,
	ContainerOwner, ContainerName, ContainerImage, ContainerLabel, ContainerDigest,
}

var (
	accountName = text.NewPattern(`^[\pL\pN_.][\pL\pN_.@\\$ -]*$`) // such as www-data or DOMAIN\web
	number      = text.NewPattern(`^[0-9]+$`)
	serviceName = text.NewPattern(`^[A-Za-z0-9:_.\\-]+(@[A-Za-z0-9:_.\\@-]+)?\.service$`) // web.service, web@1.service
	digest      = text.NewPattern(`^[0-9a-f]{64}$`)
)

// Selector is one condition on a process.
type Selector struct{ Type, Value string }

// String returns TYPE:VALUE.
func (s Selector) String() string { return s.Type + ":" + s.Value }

// Parse validates TYPE:VALUE, and returns it in canonical form.
func Parse(text string) (Selector, error) {
	if len(text) > MaxLength {
		return Selector{}, fmt.Errorf("selector %.40q... is longer than %d bytes", text, MaxLength)
	}
	text = strings.TrimSpace(text)
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return Selector{}, fmt.Errorf("selector %q contains a control character or invalid UTF-8", text)
	}
	kind, value, _ := strings.Cut(text, ":")
	if !slices.Contains(types, kind) || value == "" {
		return Selector{}, fmt.Errorf("selector %q is invalid: use TYPE:VALUE, where TYPE is one of %s", text,
			strings.Join(types, ", "))
	}
	value, err := canonical(kind, value)
	if err != nil {
		return Selector{}, fmt.Errorf("selector %q is invalid: %w", text, err)
	}
	return Selector{kind, value}, nil
}

// canonical validates the value of a selector of some type, and returns its canonical form.
func canonical(kind, value string) (string, error) {
	switch kind {
	case UID, GID:
		n, err := strconv.ParseUint(value, 10, 32)
		if err != nil || n == math.MaxUint32 {
			return "", errors.New("the value must be a number below 4294967295; for a name, use user:NAME or group:NAME")
		}
		return strconv.FormatUint(n, 10), nil
	case User, Group:
		if !accountName.MatchString(value) || number.MatchString(value) {
			return "", errors.New("the value must be a name; for a number, use uid:N or gid:N")
		}
	case Unit:
		if !serviceName.MatchString(value) || len(value) > 255 {
			return "", errors.New("the value must name a systemd service, such as web.service or web@1.service")
		}
	case Path:
		if !path.IsAbs(value) || strings.HasSuffix(value, "/") || strings.HasSuffix(value, "/.") ||
			slices.Contains(strings.Split(value, "/"), "..") {
			return "", errors.New(`the value must be the absolute path of a file, without ".."`)
		}
		return path.Clean(value), nil
	case SHA256:
		if value = strings.ToLower(value); !digest.MatchString(value) {
			return "", errors.New("the value must be 64 hexadecimal digits, as sha256sum prints them")
		}
	default:
		return canonicalContainer(kind, value)
	}
	return value, nil
}

// excludes reports whether no process matches both selectors, which differ. A process can have several groups, image
// digests and label keys, but only one value of each other type.
func (s Selector) excludes(other Selector) bool {
	if s.Type == ContainerLabel && other.Type == ContainerLabel {
		key, _, _ := strings.Cut(s.Value, "=")
		return strings.HasPrefix(other.Value, key+"=")
	}
	return s.Type == other.Type && s.Type != GID && s.Type != Group && s.Type != ContainerDigest
}

// Set holds the selectors of one registration, in canonical order.
type Set []Selector

// ParseAll validates selectors, sorts them and removes duplicates. The set may be empty, and then matches nothing.
func ParseAll(texts []string) (Set, error) {
	if len(texts) > MaxCount {
		return nil, fmt.Errorf("%d selectors are too many; the limit is %d", len(texts), MaxCount)
	}
	set, err := collect.TryMap(texts, Parse)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(set, func(a, b Selector) int {
		return cmp.Or(slices.Index(types, a.Type)-slices.Index(types, b.Type), cmp.Compare(a.Value, b.Value))
	})
	set = slices.Compact(set)
	for i := 1; i < len(set); i++ {
		if set[i-1].excludes(set[i]) {
			return nil, fmt.Errorf("selectors %q and %q exclude each other: a process must match all selectors, "+
				"so create one registration for each", set[i-1], set[i])
		}
	}
	return set, nil
}

// Strings returns the selectors as TYPE:VALUE.
func (set Set) Strings() []string {
	return collect.Map(set, Selector.String)
}
