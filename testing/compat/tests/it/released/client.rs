//! The client programs from the documentation of 09e60e5.

mod send_and_lease {
    async fn example() -> Result<(), millpond_client::Error> {
        use millpond_client::{Client, Event, LeaseOptions, NewQueue, SendOptions};

        let client = Client::new("http://127.0.0.1:8400")?;
        client.create_queue(&NewQueue::named("mail")).await?;
        let event = Event::new("/signup", "welcome").json(&"ada@example.com");
        client.send("mail", &[event], &SendOptions::default()).await?;
        for message in client.lease("mail", &LeaseOptions::default()).await? {
            println!("{:?}", message.event.data);
            client.ack("mail", &[message.lease]).await?;
        }
        Ok(())
    }
}

mod worker {
    async fn example(client: millpond_client::Client) -> Result<(), millpond_client::Error> {
        use millpond_client::{CancellationToken, Delivery, Nack, Worker};

        let stop = CancellationToken::new(); // cancelled elsewhere, on a signal for example
        let worker = Worker::new(client, "mail").concurrency(8);
        let tally = worker
            .run(stop, async |delivery: Delivery| {
                let address: String = delivery.message.event.data_as()?;
                println!("writing to {address}");
                Ok::<(), Nack>(())
            })
            .await?;
        println!("{} done", tally.acked);
        Ok(())
    }
}
