// Usage: node with_amqplib.js URL QUEUE
const amqp = require("amqplib");

/** @type {(url: string, queue: string) => Promise<void>} */
const consume = async (url, queue) => {
  const connection = await amqp.connect(url);
  const channel = await connection.createChannel();
  await channel.checkQueue(queue); // assertQueue with other arguments fails with 406
  await channel.prefetch(100);
  await channel.consume(queue, (message) => {
    if (message === null) throw new Error("the queue was deleted");
    const event = JSON.parse(message.content.toString());
    console.log(event.event_id, event.event_type);
    channel.ack(message);
  });
};

consume(process.argv[2], process.argv[3]);
