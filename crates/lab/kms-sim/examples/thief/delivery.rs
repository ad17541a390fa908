//! Offers a node a signing key in each way that it must refuse, and once in the right way.

use kms_admin::{
    access::Access,
    admin_messages::{DeliverRequest, Order},
    delivery::{self, Delivery},
    deployment::DeploymentView,
    pins::PinnedClient,
    sign_as_authority,
};
use kms_pki::authority::Authority;
use std::{error::Error, path::Path};

/// Prints a line for each offer.
pub(crate) async fn offer(
    operator: &Path,
    authority: &Path,
    addresses: [&str; 2],
) -> Result<(), Box<dyn Error>> {
    let access = Access::of_directory(operator)?;
    let mut node = access.operator().connect(addresses[0]).await?;
    let other = access.operator().connect(addresses[1]).await?;
    let view = DeploymentView::of(&mut node).await?;
    let keys = |byte| {
        let signing = vec![[byte; 32].into()];
        kms_state::encode(&Delivery::Keys {
            root: Vec::new(),
            seal: None,
            signing,
        })
    };
    let order = view.order(delivery::action(&view.reply.delivery_challenge, &keys(1)));
    let genuine = sign_as_authority(&Authority::load(authority)?.to_pem(), &order);
    let genuine = genuine.map(Order::from);
    for (name, client, content, order) in [
        ("unsigned", &node, keys(1), None),
        (
            "signed by an operator",
            &node,
            keys(1),
            Some(node.sign_order(&order)?),
        ),
        ("other content", &node, keys(2), genuine.clone()),
        ("another node", &other, keys(1), genuine.clone()),
        ("first use", &node, keys(1), genuine.clone()),
        ("second use", &node, keys(1), genuine),
    ] {
        let mut client = PinnedClient::new(&access, &view.region, client).await?;
        match client.deliver(DeliverRequest { content, order }).await {
            Ok(_) => println!("{name}: accepted"),
            Err(error) => println!("{name}: {error}"),
        }
    }
    Ok(())
}
