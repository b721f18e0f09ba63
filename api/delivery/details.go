package delivery

import (
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/protobuf/proto"
)

// Header is the gRPC header that a client sets to "true" to opt in.
const Header = "chancery-acknowledge"

// GoodbyeHeader is the gRPC header that a running writer sets to "true", to promise a call of Goodbye when it stops.
const GoodbyeHeader = "chancery-says-goodbye"

// Attach adds details to a response.
func Attach(r proto.Message, d *DeliveryDetails) error {
	data, err := proto.Marshal(d)
	if err == nil {
		r.ProtoReflect().SetUnknown(data)
	}
	return err
}

// DetailsOf returns the details of a response, or nil if the agent added none.
func DetailsOf(r *workload.X509SVIDResponse) *DeliveryDetails {
	var d DeliveryDetails
	if proto.Unmarshal(r.ProtoReflect().GetUnknown(), &d) != nil || d.GetReceipt() == "" {
		return nil
	}
	return &d
}

// OriginsOf returns the origins of a response's identities, or nil if the agent added none.
func OriginsOf(r *workload.JWTSVIDResponse) *Origins {
	var d DeliveryDetails
	if proto.Unmarshal(r.ProtoReflect().GetUnknown(), &d) != nil {
		return nil
	}
	return d.GetOrigins()
}
