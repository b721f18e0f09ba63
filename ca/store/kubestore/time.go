package kubestore

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/kube"
)

// maxTimeAge is how long the Date header of a response is used. Replicas poll the store more often.
const maxTimeAge = 30 * time.Second

// Time returns the time by the API server's clock. It sends no request, and fails without a recent response.
func (s *Store) Time(context.Context) (time.Time, error) {
	now, known := kube.ServerTime(s.core.Get().URL().Host, maxTimeAge)
	if !known {
		return time.Time{}, errors.New("the API server has not sent its time recently")
	}
	return now, nil
}
