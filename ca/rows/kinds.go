package rows

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust/idpath"
)

// Kind reads and writes the entries of one type. Each read returns copies.
type Kind[T any] struct {
	prefix string
	index  func(*T) attributes
}

// attributes is what can be searched without decoding rows.
type attributes struct {
	tags    []Tag
	expires int64  // Unix milliseconds; 0 for never
	order   int64  // sorts before the key
	uid     string // of a machine
	seen    int64  // of a machine, in Unix seconds

	ambiguous string // the path of its SPIFFE ID if idpath.Ambiguous reports it, else empty
}

func ifAmbiguous(path string) string {
	if _, found := idpath.Ambiguous(path); found {
		return path
	}
	return ""
}

// Tag names a set of entries of one kind. The table has an index of all tags.
type Tag string

// InGroup tags the machines of a group.
func InGroup(group string) Tag { return Tag("in/" + group) }

// EnrolledBy tags the machine that a join token enrolled.
func EnrolledBy(tokenID string) Tag { return Tag("by/" + tokenID) }

// InstancePrefix begins the subject of an EC2 instance.
const InstancePrefix = "ec2:"

// OfInstance tags the machines whose subject is an EC2 instance.
func OfInstance(subject string) Tag { return Tag("instance/" + subject) }

// UnusedFor tags the unused join tokens for a machine.
func UnusedFor(machine string) Tag { return Tag("for/" + machine) }

// OfSubject tags the evictions of a subject.
func OfSubject(subject string) Tag { return Tag("subject/" + subject) }

// OnMachine tags the registrations for one machine, without those for its group.
func OnMachine(machine string) Tag { return Tag("on-machine/" + machine) }

// OnGroup tags the registrations for a group.
func OnGroup(group string) Tag { return Tag("on-group/" + group) }

// TargetOf returns the tag of a registration.
func TargetOf(r *document.Registration) Tag {
	if r.Group != "" {
		return OnGroup(r.Group)
	}
	return OnMachine(r.Machine)
}

// MethodJoinToken is the Method of machines that enrolled with a join token.
const MethodJoinToken = "join-token"

// The kinds of entries. Registrations are ordered by their creation time, and the others by name.
var (
	Machines = Kind[document.Machine]{document.MachinePrefix, func(m *document.Machine) attributes {
		a := attributes{expires: expiry(m.Expires), uid: m.UID, seen: m.Seen().Unix(), ambiguous: ifAmbiguous(m.Path)}
		if m.Group != "" {
			a.tags = append(a.tags, InGroup(m.Group))
		}
		if m.Method == MethodJoinToken {
			a.tags = append(a.tags, EnrolledBy(m.Subject))
		} else if strings.HasPrefix(m.Subject, InstancePrefix) {
			a.tags = append(a.tags, OfInstance(m.Subject))
		}
		return a
	}}
	JoinTokens = Kind[document.JoinToken]{document.JoinTokenPrefix, func(t *document.JoinToken) attributes {
		a := attributes{expires: expiry(t.Expires)}
		if t.Used.IsZero() {
			a.tags = []Tag{UnusedFor(t.Name)}
			a.ambiguous = ifAmbiguous(t.Path)
		}
		return a
	}}
	UsedTokens = Kind[time.Time]{document.UsedTokenPrefix, func(expires *time.Time) attributes {
		return attributes{expires: expiry(*expires)}
	}}
	Evictions = Kind[document.Eviction]{document.EvictionPrefix, func(e *document.Eviction) attributes {
		return attributes{tags: []Tag{OfSubject(e.Subject)}}
	}}
	Registrations = Kind[document.Registration]{document.RegistrationPrefix, func(r *document.Registration) attributes {
		return attributes{tags: []Tag{TargetOf(r)}, order: r.Created.UnixNano(), ambiguous: ifAmbiguous(r.Path)}
	}}
)

// indexers holds the function that computes a row's attributes, by the prefix of its key.
var indexers = map[string]func([]byte) (attributes, error){
	Machines.prefix: Machines.attributes, JoinTokens.prefix: JoinTokens.attributes,
	UsedTokens.prefix: UsedTokens.attributes, Evictions.prefix: Evictions.attributes,
	Registrations.prefix: Registrations.attributes,
}

func expiry(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// prefixOf returns the kind's part of a key: "machine/" for "machine/web-1".
func prefixOf(key string) string { return key[:strings.IndexByte(key, '/')+1] }

// attributes decodes a row's value and indexes it. It rejects unknown fields, so that an older binary never ignores
// what a newer one wrote.
func (k Kind[T]) attributes(value []byte) (attributes, error) {
	entry := new(T)
	if err := strictjson.Unmarshal(value, entry); err != nil {
		return attributes{}, err
	}
	return k.index(entry), nil
}

// decode returns a row's entry. It cannot fail: the row was decoded when it was indexed, or encoded by Put.
func (k Kind[T]) decode(r *row) *T {
	entry := new(T)
	_ = json.Unmarshal(r.Value, entry)
	return entry
}

// Entry is an entry with its name or ID.
type Entry[T any] struct {
	Name  string
	Value *T
}

// Get returns an entry, even an expired one, or nil.
func (k Kind[T]) Get(v Reader, name string) *T {
	if r := v.get(k.prefix + name); r != nil {
		return k.decode(r)
	}
	return nil
}

// Shard returns a number that is equal for entries that the store writes together.
func (k Kind[T]) Shard(v Reader, name string) int {
	if r := v.get(k.prefix + name); r != nil {
		return int(r.shard)
	}
	return inline
}

// Enrolled reports whether a machine has this UID and has not expired. It decodes nothing, so every stream may poll it.
func Enrolled(v Reader, name, uid string, now time.Time) bool {
	r := v.get(Machines.prefix + name)
	return r != nil && r.uid == uid && !r.expired(now.UnixMilli())
}

// Seen returns the stored contact of a machine, if it has this UID. It decodes nothing.
func Seen(v Reader, name, uid string) (at time.Time, ok bool) {
	if r := v.get(Machines.prefix + name); r != nil && r.uid == uid {
		return time.Unix(r.seen, 0), true
	}
	return at, false
}

// Unseen returns the names of at most limit machines whose stored contact is before a time, and the number of machines
// with a later one. It visits every machine.
func Unseen(v Reader, since time.Time, limit int) (names []string, seen int) {
	v.each(Machines.prefix, nil, func(r *row) {
		if r.seen >= since.Unix() {
			seen++
		} else if len(names) < limit {
			names = append(names, r.Key[len(Machines.prefix):])
		}
	})
	return names, seen
}

// EachMachine visits the machines that have not expired, with their stored contacts. It decodes nothing.
func EachMachine(v Reader, now time.Time, visit func(name, uid string, seen time.Time, expires bool)) {
	v.each(Machines.prefix, nil, func(r *row) {
		if !r.expired(now.UnixMilli()) {
			visit(r.Key[len(Machines.prefix):], r.uid, time.Unix(r.seen, 0), r.expires != 0)
		}
	})
}

// EachAmbiguous visits the unexpired entries whose path is ambiguous. It decodes nothing.
func (k Kind[T]) EachAmbiguous(v Reader, now time.Time, visit func(name, path string)) {
	v.each(k.prefix, nil, func(r *row) {
		if r.ambiguous != "" && !r.expired(now.UnixMilli()) {
			visit(r.Key[len(k.prefix):], r.ambiguous)
		}
	})
}

// Find returns the entries that have any of the tags, in order.
func (k Kind[T]) Find(v Reader, tags ...Tag) []Entry[T] {
	return k.entries(k.sorted(v, tags, 0, func(*row) bool { return true }))
}

// Count returns how many entries have a tag and have not expired.
func (k Kind[T]) Count(v Reader, tag Tag, now time.Time) (n int) {
	ms := now.UnixMilli()
	v.each(k.prefix, []Tag{tag}, func(r *row) {
		if !r.expired(ms) {
			n++
		}
	})
	return n
}

// Expired returns the names of at most limit entries that had expired at a time. It visits every row.
func (k Kind[T]) Expired(v Reader, at time.Time, limit int) (names []string) {
	ms := at.UnixMilli()
	v.each(k.prefix, nil, func(r *row) {
		if len(names) < limit && r.expired(ms) {
			names = append(names, r.Key[len(k.prefix):])
		}
	})
	return names
}

// maxPage bounds the rows of one page, in bytes.
const maxPage = 2 << 20

// Page returns the unexpired entries that follow a page token, in order, and the token of the next page, which is empty
// after the last one. With tags, it returns only the entries that have one of them. A size of 0 means all entries.
func (k Kind[T]) Page(v Reader, token string, size int, tags ...Tag) (page []Entry[T], next string, err error) {
	after := new(row)
	now := time.Now().UnixMilli()
	if token != "" {
		// A token is the order and the key of the last row of the previous page, such as "0 machine/web-1".
		order, key, _ := strings.Cut(token, " ")
		if _, err := fmt.Sscan(order, &after.order); err != nil || prefixOf(key) != k.prefix {
			return nil, "", fmt.Errorf("invalid page token %.80q", token)
		}
		after.Key = key
	}
	most := 0
	if size > 0 {
		most = size + 1 // one more tells whether a page follows
	}
	all := k.sorted(v, tags, most,
		func(r *row) bool { return !r.expired(now) && (token == "" || inOrder(r, after) > 0) })
	for n, bytes := 1, 0; size > 0 && n < len(all); n++ {
		last := all[n-1]
		if bytes += last.Size(); n == size || bytes > maxPage {
			all = all[:n]
			next = fmt.Sprint(last.order, " ", last.Key)
		}
	}
	return k.entries(all), next, nil
}

func inOrder(a, b *row) int {
	return cmp.Or(cmp.Compare(a.order, b.order), strings.Compare(a.Key, b.Key))
}

// sorted returns in order the first most rows that keep accepts, or all of them if most is 0. It holds at most twice
// that many at a time.
func (k Kind[T]) sorted(v Reader, tags []Tag, most int, keep func(*row) bool) (all []*row) {
	var last *row // no later row can be in the result
	trim := func() {
		slices.SortFunc(all, inOrder)
		if most > 0 && len(all) > most {
			all, last = all[:most], all[most-1]
		}
	}
	v.each(k.prefix, tags, func(r *row) {
		if (last == nil || inOrder(r, last) < 0) && keep(r) {
			if all = append(all, r); len(all) == 2*most {
				trim()
			}
		}
	})
	trim()
	return all
}

func (k Kind[T]) entries(all []*row) []Entry[T] {
	entries := make([]Entry[T], len(all))
	for i, r := range all {
		entries[i] = Entry[T]{r.Key[len(k.prefix):], k.decode(r)}
	}
	return entries
}

// Put creates or replaces an entry.
func (k Kind[T]) Put(tx *Tx, name string, entry *T) {
	value, err := json.Marshal(entry)
	if err != nil {
		tx.err = fmt.Errorf("encoding %s%s: %w", k.prefix, name, err)
	}
	r := &row{attributes: k.index(entry)}
	r.Key = k.prefix + name
	r.Value = value
	tx.set(r.Key, r)
}

// Delete removes an entry, if it exists.
func (k Kind[T]) Delete(tx *Tx, name string) { tx.set(k.prefix+name, nil) }

// Is returns the name of a changed entry if it is of this kind.
func (k Kind[T]) Is(c Changed) (name string, ok bool) { return strings.CutPrefix(c.key, k.prefix) }

// Len returns the number of entries, including expired ones that have not been removed yet.
func (k Kind[T]) Len(t *Table) int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.counts[k.prefix]
}

// MostWithOneTag returns the largest number of entries that share a tag. It visits every tag.
func (k Kind[T]) MostWithOneTag(t *Table) (most int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, tagged := range t.state.byTag {
		if len(tagged) > most && strings.HasPrefix(tagged[0].Key, k.prefix) {
			most = len(tagged)
		}
	}
	return most
}
