package meshtable

import (
	"encoding/json"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// topicID is the hash of a mesh.Topic, which takes less memory than the topic. It is valid only in this process.
type topicID uint64

var seed = maphash.MakeSeed()

func idOf(t mesh.Topic) topicID { return topicID(maphash.String(seed, string(t))) }

// everyAgent is the topic of the settings and the address ranges. Every selection has it.
var everyAgent = idOf("")

// zoneTopic returns the topic of a node's zone. The selections of that node's agents have it.
func zoneTopic(key string) topicID { return idOf(mesh.NameTopic(key)) }

// sortedIDs returns the IDs of topics, sorted and without duplicates.
func sortedIDs(topics [][]byte) []topicID {
	return collect.Distinct(collect.Map(topics, func(t []byte) topicID { return idOf(mesh.Topic(t)) }))
}

func hasTopic(sorted []topicID, t topicID) bool {
	_, found := slices.BinarySearch(sorted, t)
	return found
}

// maxPatches is the number of patches that a version caches.
const maxPatches = 4

// version is one version of a resource other than a pod. Only its cache of patches changes.
type version struct {
	value  []byte
	digest mesh.Digest
	topics []topicID    // that select it, sorted
	ranges []mesh.Range // that contain a destination's addresses

	mu      sync.Mutex // guards patches
	patches []cachedPatch
}

type cachedPatch struct {
	from  mesh.Digest
	patch []byte
}

// newVersion decodes a resource to find its topics. A zone has the topic of its node, a destination has its own, and
// anything else goes to every agent.
func newVersion(key string, value []byte) *version {
	v := &version{value: value, digest: mesh.DigestOf(key, value)}
	if mesh.IsZoneKey(key) {
		v.topics = []topicID{zoneTopic(key)}
		return v
	}
	var r mesh.Resource
	if json.Unmarshal(value, &r) != nil || r.Destination == nil {
		v.topics = []topicID{everyAgent}
		return v
	}
	v.topics = collect.Map(r.Destination.Topics(), idOf)
	slices.Sort(v.topics)
	v.ranges = mesh.RangesOf(r.Destination)
	return v
}

// topicsOf returns the topics of a version. It is nil for a resource that does not exist, which has none.
func topicsOf(v *version) []topicID {
	if v == nil {
		return nil
	}
	return v.topics
}

// patchFrom returns the patch from an earlier version. Most agents have the same one, so small patches are cached.
func (v *version) patchFrom(base *version) []byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, p := range v.patches {
		if p.from == base.digest {
			return p.patch
		}
	}
	patch := notify.Diff(base.value, v.value)
	if len(v.patches) == maxPatches {
		v.patches = slices.Delete(v.patches, 0, 1)
	}
	if len(patch) < len(v.value)/2 {
		v.patches = append(v.patches, cachedPatch{base.digest, patch})
	}
	return patch
}
