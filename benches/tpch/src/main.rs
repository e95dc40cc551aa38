//! `tpch-data SCALE FOLDER` writes TPC-H's tables as `NAME.tbl`, and its query templates as `NUMBER.sql`.

use std::{
    env,
    error::Error,
    fmt::Display,
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};
use tpchgen::{generators as tables, q_and_a::queries};

fn main() -> Result<(), Box<dyn Error>> {
    let [_, scale, folder] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: tpch-data SCALE FOLDER".into());
    };
    let (scale, folder): (f64, PathBuf) = (scale.parse()?, folder.into());
    write(&folder, "region", tables::RegionGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "nation", tables::NationGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "part", tables::PartGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "supplier", tables::SupplierGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "partsupp", tables::PartSuppGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "customer", tables::CustomerGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "orders", tables::OrderGenerator::new(scale, 1, 1).iter())?;
    write(&folder, "lineitem", tables::LineItemGenerator::new(scale, 1, 1).iter())?;
    for number in 1..=22 {
        fs::write(folder.join(format!("{number}.sql")), queries::query(number).ok_or("a query is missing")?)?;
    }
    Ok(())
}

/// COPY takes no separator at the end of a line.
fn write(folder: &Path, name: &str, rows: impl Iterator<Item = impl Display>) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(folder.join(format!("{name}.tbl")))?);
    for row in rows {
        writeln!(file, "{}", row.to_string().trim_end_matches('|'))?;
    }
    file.flush()
}
