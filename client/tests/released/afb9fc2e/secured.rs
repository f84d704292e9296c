//! Connects over TLS, first with a client certificate and then with a password. `raftline cert dev` creates the files.
//!
//! `cargo run -p raftline-client --example secured HOST:PORT FOLDER`

use raftline_client::{Client, ClientConfig, Credentials, Secret, TlsConfig};
use std::error::Error;
use std::path::Path;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (address, folder) = std::env::args()
        .nth(1)
        .zip(std::env::args().nth(2))
        .ok_or("give HOST:PORT and the folder of the certificates")?;
    run(&address, Path::new(&folder)).await
}

/// Creates a user, logs in as that user, and deletes it. The listener must use `sasl+tls` and accept client
/// certificates.
pub async fn run(address: &str, folder: &Path) -> Result<(), Box<dyn Error>> {
    let [authority, certificate, key] =
        ["ca.pem", "admin.pem", "admin.key"].map(|name| folder.join(name));
    let tls = TlsConfig::from_files(Some(&authority), Some((&certificate, &key)))?;
    let admin = Client::connect([address], ClientConfig::default().tls(tls))
        .await?
        .admin();
    admin
        .set_password("example", &Secret::new("correct horse"), 4096)
        .await?;

    let config = ClientConfig::default()
        .tls(TlsConfig::from_files(Some(&authority), None)?)
        .credentials(Credentials::password("example", "correct horse"));
    let topics = Client::connect([address], config)
        .await?
        .admin()
        .list_topics()
        .await?;
    println!("the new user sees {} topics", topics.len());
    Ok(admin.delete_user("example").await?)
}
