package target

import "testing"

func TestSchemeOfTheOfficialClientsSelectsGRPC(t *testing.T) {
	got, err := Parse("kurrentdb://user:password@host:2114?tls=false")
	var o Options
	got.Apply(&o)
	if err != nil || !o.GRPC || o.TargetTLS.On || got.Addr != "host:2114" || o.Password != "password" {
		t.Errorf("got %v, %v, GRPC %v", got, err, o.GRPC)
	}
}
