package meshtable

import "github.com/chancery-project/chancery/mesh"

// Limits on the topics of one table's subscribers. A topic takes 12 to 70 bytes.
const (
	// freeTopics of each stream count towards no limit, so that no caller can take them from the others.
	freeTopics   = 1024
	maxAllTopics = 1 << 20
	maxKeyTopics = 2 * mesh.MaxTopics // of the streams with one Agent.QuotaKey
)

// quotaCost returns how many of a stream's topics count towards the limits. The free ones do not, nor does the zone's.
func quotaCost(topics []topicID) int { return max(len(topics)-freeTopics-1, 0) }
