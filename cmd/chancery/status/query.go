package status

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
)

// ReplicaOf converts a replica in a server's response.
func ReplicaOf(r *chanceryv1.Replica) checkup.Replica { return adminstatus.ReplicaOf(r) }
