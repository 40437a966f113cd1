package health

import (
	"context"

	"github.com/goeventstore/eventstore/admin"
)

type search struct{}

func (k *check) checkListeners(context.Context, []admin.Projection) {}
