// Package bankpb has the messages of the bank, generated from bank.proto in this directory.
package bankpb

//go:generate go run -C ../../../../internal/tools ./protogen -src ../.. -out ../.. chief/examples/bank/bankpb/bank.proto
