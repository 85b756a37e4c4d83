// Plain queues and topics, whose sends and leases have several media types.

package main

import "soak/millpond"

var welcome = millpond.SendInput{Events: []millpond.EventInput{{
	Id: "1", Source: "go", Type: "welcome", Data: payload,
	Extensions: map[string]millpond.EventInputExtensionsValue{"tenant": {String: millpond.PtrString("acme")}},
}}}

// workMessage sends a message, leases it, and fails it so that it becomes a dead letter.
func workMessage(client *millpond.APIClient, queue string) {
	messages := client.MessagesAPI
	var spec millpond.QueueSpecInput
	spec.SetMaxDeliveries(1)
	var settings millpond.QueueInput
	settings.SetSpec(spec)
	must(client.QueuesAPI.DefaultQueuesCreate(ctx).QueueId(queue).QueueInput(settings).Execute())
	id := first(must(messages.DefaultQueuesSend(ctx, queue).SendInput(welcome).Execute()).MessageIds)
	first(must(messages.DefaultQueuesPeek(ctx, queue).PeekInput(millpond.PeekInput{}).Execute()).Messages)
	leased := first(must(messages.DefaultQueuesLease(ctx, queue).LeaseInput(millpond.LeaseInput{}).Execute()).Messages)
	expect(leased.Event.Data, payload)
	expect(*leased.Event.Extensions["tenant"].String, "acme")

	lease := millpond.LeaseIdInput{MessageId: id}
	lease.LeaseGeneration.String = &leased.Lease.LeaseGeneration
	nack := millpond.NackInput{Leases: []millpond.LeaseIdInput{lease}}
	nack.SetError("mailbox is full")
	expect(len(must(messages.DefaultQueuesNack(ctx, queue).NackInput(nack).Execute()).StaleLeases), 0)
	expect(must(messages.DefaultMessagesGet(ctx, queue, id).Execute()).State, "dead")
	expect(must(messages.DefaultMessagesWhy(ctx, queue, id).Execute()).Reason, "dead")
	first(must(client.DeadLettersAPI.DefaultDeadLettersList(ctx, queue).Execute()).Messages)
	first(must(client.FailuresAPI.DefaultFailuresList(ctx, queue).Execute()).Groups)
	must(client.QueuesAPI.DefaultQueuesWhy(ctx, queue).Execute())
}

func workTopic(client *millpond.APIClient, topic string) {
	messages := client.MessagesAPI
	must(client.TopicsAPI.DefaultTopicsCreate(ctx).TopicId(topic).TopicInput(millpond.TopicInput{}).Execute())
	must(client.GroupsAPI.DefaultGroupsCreate(ctx, topic).GroupId("mail").GroupInput(millpond.GroupInput{}).Execute())
	id := first(must(messages.DefaultTopicsSend(ctx, topic).SendInput(welcome).Execute()).MessageIds)
	lease := millpond.GroupLeaseInput{Group: "mail"}
	leased := first(must(messages.DefaultTopicsLease(ctx, topic).GroupLeaseInput(lease).Execute()).Messages)
	expect(leased.Event.Data, payload)
	expect(must(messages.DefaultGroupsMessagesGet(ctx, topic, "mail", id).Execute()).State, "leased")
	first(must(client.GroupsAPI.DefaultGroupsList(ctx, topic).Execute()).Groups)

	publication := millpond.PublishInput{Events: []millpond.EventInput{{Id: topic, Source: "go", Type: "welcome"}}}
	first(must(client.EventsAPI.DefaultTopicsPublish(ctx, topic).PublishInput(publication).Execute()).Events)
	first(must(client.EventsAPI.DefaultEventsList(ctx).Filter("topic = " + topic).Execute()).Events)
}
