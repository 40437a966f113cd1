package dynamostorage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// CreateTable creates a table with on-demand capacity and waits until it is ready. An existing table is left unchanged.
// It is meant for tests and for getting started.
func CreateTable(ctx context.Context, client *dynamodb.Client, table string) error {
	_, err := client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName:   &table,
		BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: new("streamName"), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: new("firstEvent"), AttributeType: types.ScalarAttributeTypeN},
		},
		KeySchema: []types.KeySchemaElement{
			{AttributeName: new("streamName"), KeyType: types.KeyTypeHash},
			{AttributeName: new("firstEvent"), KeyType: types.KeyTypeRange},
		},
	})

	if err == nil || errors.As(err, new(*types.ResourceInUseException)) {
		waiter := dynamodb.NewTableExistsWaiter(client, func(o *dynamodb.TableExistsWaiterOptions) {
			o.MinDelay = 100 * time.Millisecond
			o.MaxDelay = 2 * time.Second
		})
		err = waiter.Wait(ctx, &dynamodb.DescribeTableInput{TableName: &table}, 5*time.Minute)
	}
	if err != nil {
		return fmt.Errorf("create the DynamoDB table %q: %w", table, err)
	}
	return nil
}
